import { useState } from "preact/hooks";
import { summaries } from "../api/live";
import type { Group } from "../api/types";
import { number } from "../format";
import { groupUrl } from "../router";
import { Dialog } from "./Dialog";

/** Reports whether a group's id, name, description or labels contain each word of a search. */
export function groupMatches(group: Group = {}, search: string): boolean {
  const labels = Object.entries(group.labels ?? {}).map(([name, value]) => `${name}=${value}`);
  const text = [group.id, group.name, group.description, ...labels].join(" ").toLowerCase();
  return search.split(" ").every((word) => text.includes(word.toLowerCase()));
}

const mostShown = 50;
const byName = new Intl.Collator("en", { numeric: true }).compare;

/** Leads to the same tab of another group. `tab` is its path below the group. */
export function GroupSwitcher({ current, tab }: { current: string; tab: string }) {
  const [search, setSearch] = useState<string>();
  return (
    <>
      <button type="button" class="icon" aria-label="Switch group" aria-haspopup="dialog" onClick={() => setSearch("")}>
        <svg viewBox="0 0 16 16" aria-hidden="true">
          <path d="M5 6l3-3 3 3M5 10l3 3 3-3" />
        </svg>
      </button>
      {search !== undefined && (
        <Dialog title="Switch group" onClose={() => setSearch(undefined)}>
          {(close) => <Choices current={current} tab={tab} search={search} onSearch={setSearch} close={close} />}
        </Dialog>
      )}
    </>
  );
}

interface Props {
  current: string;
  tab: string;
  search: string;
  onSearch: (search: string) => void;
  close: () => void;
}

function Choices({ current, tab, search, onSearch, close }: Props) {
  const begins = ({ name = "" }: Group) => Number(name.toLowerCase().startsWith(search.trim().toLowerCase()));
  const found = [...(summaries.value?.values() ?? [])]
    .flatMap(({ group }) => (group && groupMatches(group, search) ? [group] : []))
    .sort((a, b) => begins(b) - begins(a) || byName(a.name ?? "", b.name ?? ""));
  function onKeyDown(event: KeyboardEvent & { currentTarget: HTMLElement }) {
    const stops = [...(event.currentTarget.closest("dialog")?.querySelectorAll<HTMLElement>("input, a") ?? [])];
    const at = stops.indexOf(event.currentTarget);
    if (event.key === "Enter" && at === 0) stops[1]?.click();
    else if (event.key === "ArrowDown" || event.key === "ArrowUp") stops[at + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
    else return;
    event.preventDefault();
  }
  return (
    <>
      <div class="toolbar">
        <input
          class="grow"
          aria-label="Find a group"
          placeholder="Find a group by name, description or label"
          value={search}
          onInput={(event) => onSearch(event.currentTarget.value)}
          onKeyDown={onKeyDown}
        />
      </div>
      <ul class="choices" aria-label="Groups">
        {found.slice(0, mostShown).map(({ id, name, description }) => (
          <li key={id}>
            <a href={groupUrl(id, tab)} aria-current={id === current ? "true" : undefined} onClick={close} onKeyDown={onKeyDown}>
              <span class="name">{name}</span> <span class="muted">{description}</span>
            </a>
          </li>
        ))}
      </ul>
      <p class="pager muted" role="status">
        {found.length > mostShown
          ? `${mostShown} of ${number(found.length)} groups. Type to find the others.`
          : found.length === 0
            ? "No group matches."
            : `${number(found.length)} of ${number(summaries.value?.size)}`}
      </p>
    </>
  );
}
