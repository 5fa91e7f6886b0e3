// States are shown by shape, colour and a word or count, so that no one of them is needed alone.
import type { ComponentChildren } from "preact";
import type { Counts, DataPlane } from "../api/types";
import { enumWord, number } from "../format";

export type Tone = "ok" | "warn" | "bad" | "off";

/** The path of a tone's shape in a square at (x, y). */
export function shape(tone: Tone, x: number, y: number, size: number): string {
  const r = size / 2;
  if (tone === "bad") return `M${x} ${y}h${size}v${size}h${-size}z`;
  if (tone === "warn") return `M${x + r} ${y}l${r} ${size}h${-size}z`;
  const circle = (radius: number) =>
    `M${x + r - radius} ${y + r}a${radius} ${radius} 0 1 0 ${2 * radius} 0a${radius} ${radius} 0 1 0 ${-2 * radius} 0`;
  return tone === "ok" ? circle(r) : circle(r) + circle(r * 0.6);
}

export function Status({ tone, children }: { tone: Tone; children?: ComponentChildren }) {
  return (
    <span class={`status ${tone}`}>
      <svg viewBox="0 0 10 10" aria-hidden="true">
        <path d={shape(tone, 0.5, 0.5, 9)} />
      </svg>
      {children}
    </span>
  );
}

/** The states of data planes, worst first. `digit` is the state in a compact list. */
export const states = [
  { name: "nacked", word: "refusing", tone: "bad", digit: "3" },
  { name: "stale", word: "stale", tone: "warn", digit: "2" },
  { name: "offline", word: "offline", tone: "off", digit: "4" },
  { name: "synced", word: "synced", tone: "ok", digit: "1" },
] as const;

export function DataPlaneStatus({ of }: { of: DataPlane }) {
  const state = states.find(({ name }) => name === enumWord(of.state, "DATA_PLANE_STATE_"));
  return (
    <Status tone={state?.tone ?? "off"}>{enumWord(of.offline_reason, "OFFLINE_REASON_") || state?.word || "unknown"}</Status>
  );
}

export const connectedOf = ({ synced = 0, stale = 0, nacked = 0 }: Counts = {}) => synced + stale + nacked;

/** A bar of the connected data planes by state, with the number of synced ones. */
export function Share({ counts = {} }: { counts?: Counts }) {
  const connected = connectedOf(counts);
  if (!connected) return <span class="muted">None connected</span>;
  return (
    <span class="share">
      <span class="bar" aria-hidden="true">
        {states
          .toReversed()
          .map(({ name, tone }) =>
            name !== "offline" && counts[name] ? <span key={name} class={tone} style={{ flexGrow: counts[name] }} /> : null,
          )}
      </span>
      {number(counts.synced)}/{number(connected)}
    </span>
  );
}
