import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";
import { param, withParams } from "../router";

export const pageSize = 100;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `optional` columns are hidden on narrow screens, and `text` columns wrap. */
  class?: string;
  /** The value of the URL's parameter `sort` that orders the list by this column; with a minus before it, backwards. */
  sort?: string;
}

interface Props<T> {
  label: string;
  rows: T[];
  id: (row: T, index: number) => string;
  columns: (Column<T> | false)[];
  /** For rows that are sorted by a live value: keeps their order under the pointer or the focus. */
  steady?: boolean;
}

export function Table<T>({ label, rows, id, columns, steady }: Props<T>) {
  const shown = columns.filter((column) => column !== false);
  const [pointer, setPointer] = useState(false);
  const [focus, setFocus] = useState(false);
  const places = useRef(new Map<string, number>());
  const keyed = rows.map((row, index) => ({ row, key: id(row, index) }));
  if (steady && (pointer || focus)) {
    const place = (key: string) => places.current.get(key) ?? places.current.size;
    keyed.sort((a, b) => place(a.key) - place(b.key));
  }
  places.current = new Map(keyed.map(({ key }, index) => [key, index]));
  const descending = param("sort")?.startsWith("-");
  const direction = descending ? "descending" : "ascending";
  const sorts = shown.flatMap(({ sort }) => sort ?? []);
  const sortedBy = sorts.find((sort) => param("sort")?.endsWith(sort)) ?? sorts[0];
  return (
    <div class="table">
      <table aria-label={label}>
        <thead>
          <tr>
            {shown.map(({ title, class: classes, sort }) => (
              <th key={title} class={classes} aria-sort={sort && sort === sortedBy ? direction : undefined}>
                {sort ? <a href={withParams({ sort: sort === sortedBy && !descending ? `-${sort}` : sort })}>{title}</a> : title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody
          onPointerEnter={() => setPointer(true)}
          onPointerLeave={() => setPointer(false)}
          onFocusIn={() => setFocus(true)}
          onFocusOut={() => setFocus(false)}
        >
          {keyed.map(({ row, key }) => (
            <tr key={key}>
              {shown.map((column) => (
                <td key={column.title} class={column.class}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
