import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";

export const pageSize = 100;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `optional` columns are hidden on narrow screens, and `text` columns wrap. */
  class?: string;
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
  return (
    <div class="table">
      <table aria-label={label}>
        <thead>
          <tr>
            {shown.map((column) => (
              <th key={column.title} class={column.class}>
                {column.title}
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
