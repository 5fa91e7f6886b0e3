// The health of upstreams and their nodes, and the expiry of certificates.
import type { Health, ObjectSummary, TracedUpstream } from "../api/types";
import { absoluteTime, now, plural, relativeTime } from "../format";
import { param } from "../router";
import { Select } from "../ui/Filters";
import { Status, type Tone } from "../ui/Status";
import { ObjectLink } from "./ObjectLink";

const states: Partial<Record<Health, { tone: Tone; word: string; meaning: string }>> = {
  HEALTH_DOWN: { tone: "bad", word: "down", meaning: "A data plane has no healthy node" },
  HEALTH_DEGRADED: { tone: "warn", word: "degraded", meaning: "Some nodes are down" },
  HEALTH_HEALTHY: { tone: "ok", word: "healthy", meaning: "No node is down" },
  HEALTH_UNKNOWN: { tone: "off", word: "unknown", meaning: "No data plane reports the results of its health checks" },
  HEALTH_NOT_CHECKED: {
    tone: "off",
    word: "not checked",
    meaning: "It has no health check, and no connections are known to fail",
  },
};

export const toneOf = (health?: Health) => (health && states[health]?.tone) ?? "off";

/** The values of the URL's parameter `health`, each with its text and the states that it selects. */
const filters: [string, string, Health[]][] = [
  ["unhealthy", "down or degraded", ["HEALTH_DOWN", "HEALTH_DEGRADED"]],
  ...Object.entries(states).map(([health, { word }]): [string, string, Health[]] => [
    word.replace(" ", "-"),
    word,
    [health as Health],
  ]),
];

/** Returns the states that the URL selects. The server refuses a value that is none. */
export function wantedHealth(): string[] | undefined {
  const value = param("health");
  return value ? (filters.find(([name]) => name === value)?.[2] ?? [value]) : undefined;
}

export const HealthSelect = () => <Select label="Health" name="health" options={filters.map(([value, text]) => [value, text])} />;

export function HealthMark({ of }: { of?: Health }) {
  const state = of && states[of];
  if (!state) return null;
  return (
    <span title={state.meaning}>
      <Status tone={state.tone}>{state.word}</Status>
    </span>
  );
}

const mostNodes = 8;

/** An upstream and its nodes, those that are down first. */
export function UpstreamNodes({ group, of }: { group: string; of: TracedUpstream }) {
  const { source, title, cluster, health, affected_data_planes: affected } = of;
  const isDown = (node: { health?: Health }) => Number(node.health === "HEALTH_DOWN");
  const nodes = (of.nodes ?? []).toSorted((a, b) => isDown(b) - isDown(a));
  return (
    <>
      <div class="pair">
        <strong>
          <ObjectLink group={group} of={source}>
            {title}
          </ObjectLink>
          {!source && cluster}
        </strong>
        <HealthMark of={health} />
      </div>
      {nodes.slice(0, mostNodes).map((node, index) => (
        <div key={index} class="pair">
          <span>
            <code>{node.address}</code> {node.backup && <span class="muted">backup</span>}
          </span>
          {(affected || health === "HEALTH_HEALTHY") && <HealthMark of={node.health} />}
        </div>
      ))}
      {nodes.length === 0 && <div class="muted">No nodes</div>}
      {nodes.length > mostNodes && <div class="muted">and {plural(nodes.length - mostNodes, "more node")}</div>}
    </>
  );
}

/** When a certificate expires. It is marked from the time at which doctor and the alerts warn. */
export function Expiry({ of: { expires_at: at, warning_at = at } }: { of: ObjectSummary }) {
  if (!at || !warning_at) return null;
  const expired = Date.parse(at) < now.value;
  const text = (
    <time dateTime={at} title={absoluteTime(at)}>
      {expired && "expired "}
      {relativeTime(at)}
    </time>
  );
  return Date.parse(warning_at) < now.value ? <Status tone={expired ? "bad" : "warn"}>{text}</Status> : text;
}
