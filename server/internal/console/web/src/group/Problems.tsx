// What is wrong with a group, by its summary.
import type { Summary } from "../api/types";
import { number, plural } from "../format";
import { groupUrl } from "../router";
import { connectedOf, Status, type Tone } from "../ui/Status";

/** Returns how many data planes are offline without having stopped cleanly. */
export const lostOf = ({ data_planes: counts = {} }: Summary) => (counts.offline ?? 0) - (counts.stopped ?? 0);

interface Problem {
  tone: Tone;
  count: number;
  text: string;
  /** Selects the data planes that have it. */
  state?: string;
  /** The view that explains it, if that is not the data planes. */
  view?: string;
}

/** Returns every kind of problem, worst first, also those with a count of 0. */
function candidates(summary: Summary): Problem[] {
  const { nacked = 0, stale = 0 } = summary.data_planes ?? {};
  const { uncompiled_objects: uncompiled = 0, offline_relays: relays = 0 } = summary;
  const { down_upstreams: down = 0, degraded_upstreams: degraded = 0 } = summary;
  const connected = connectedOf(summary.data_planes);
  const missing = Math.max(0, (summary.group?.min_data_planes ?? 0) - connected);
  return [
    { tone: "bad", count: summary.withheld ? 1 : 0, text: "not published" },
    { tone: "bad", count: down, text: `${plural(down, "upstream")} down`, view: "/upstreams" },
    { tone: "bad", count: nacked, text: `${number(nacked)} refusing`, state: "nacked" },
    { tone: "bad", count: uncompiled, text: `${plural(uncompiled, "object")} not compiled` },
    { tone: "bad", count: missing, text: `${number(missing)} below the minimum` },
    { tone: "warn", count: degraded, text: `${plural(degraded, "upstream")} degraded`, view: "/upstreams" },
    { tone: "warn", count: stale, text: `${number(stale)} stale`, state: "stale" },
    { tone: connected ? "off" : "bad", count: lostOf(summary), text: `${number(lostOf(summary))} lost`, state: "offline" },
    { tone: "off", count: relays, text: `${plural(relays, "relay")} offline` },
  ];
}

export const problemsOf = (summary: Summary) => candidates(summary).filter((problem) => problem.count > 0);

export function worstFirst(a: Summary, b: Summary): number {
  const ofB = candidates(b);
  const difference = candidates(a)
    .map((problem, index) => (ofB[index]?.count ?? 0) - problem.count)
    .find(Boolean);
  return difference ?? ((a.group?.name ?? "") < (b.group?.name ?? "") ? -1 : 1);
}

export function Problems({ of: summary }: { of: Summary }) {
  return (
    <span class="inline">
      {problemsOf(summary).map(({ tone, text, state, view = "/data-planes" }) => (
        <a key={text} href={groupUrl(summary.group?.id, view, { state })}>
          <Status tone={tone}>{text}</Status>
        </a>
      ))}
    </span>
  );
}
