// Controls whose values are parameters of the URL.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { summaries } from "../api/live";
import { number } from "../format";
import { param, setParams, withParams } from "../router";

export function Search({ label, name = "q" }: { label: string; name?: string }) {
  const [typed, setTyped] = useState<string>();
  const timer = useRef<ReturnType<typeof setTimeout>>(undefined);
  useEffect(() => () => clearTimeout(timer.current), []);
  function onInput(text: string) {
    setTyped(text);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => {
      setParams({ [name]: text || undefined });
      setTyped(undefined);
    }, 200);
  }
  return (
    <span class="search">
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={typed ?? param(name) ?? ""}
        onInput={(e) => onInput(e.currentTarget.value)}
      />
      <kbd title="Press / to search">/</kbd>
    </span>
  );
}

/** Selects one of the options, which are pairs of a value and its text, or none. */
export function Select({ label, name, options }: { label: string; name: string; options: [string, string][] }) {
  const value = param(name);
  const all = value === undefined || options.some(([v]) => v === value) ? options : [...options, [value, value]];
  return (
    <select
      aria-label={label}
      value={all.findIndex(([v]) => v === value)}
      onChange={(e) => setParams({ [name]: all[Number(e.currentTarget.value)]?.[0] })}
    >
      <option value={-1}>{label}: all</option>
      {all.map(([v, text], index) => (
        <option key={v} value={index}>
          {text}
        </option>
      ))}
    </select>
  );
}

export function GroupSelect() {
  const ids = [...(summaries.value?.keys() ?? [])].sort();
  return <Select label="Group" name="group" options={ids.map((id) => [id, id])} />;
}

/** One value of a filter, with the number of its matches if that is known. */
export function Facet({
  name,
  value,
  count,
  children,
}: {
  name: string;
  value?: string;
  count?: number;
  children: ComponentChildren;
}) {
  return (
    <a class="facet" href={withParams({ [name]: value })} aria-current={param(name) === value ? "true" : undefined}>
      {children} {count !== undefined && <span class="count">{number(count)}</span>}
    </a>
  );
}
