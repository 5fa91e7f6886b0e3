// The health of upstreams and their nodes, and the expiry of certificates.
import type { Health, TracedUpstream } from "../api/types";
import { absoluteTime, now, plural, relativeTime } from "../format";
import { Status, type Tone } from "../ui/Status";
import { ObjectLink } from "./ObjectLink";

const states: Partial<Record<Health, { tone: Tone; word: string; meaning: string }>> = {
  HEALTH_DOWN: { tone: "bad", word: "down", meaning: "A data plane has no healthy node" },
  HEALTH_DEGRADED: { tone: "warn", word: "degraded", meaning: "Some nodes are down" },
  HEALTH_HEALTHY: { tone: "ok", word: "healthy", meaning: "No node is down" },
  HEALTH_UNKNOWN: { tone: "off", word: "unknown", meaning: "No data plane reports the results of its health checks" },
  HEALTH_NOT_CHECKED: { tone: "off", word: "not checked", meaning: "It has no health check" },
};

export const toneOf = (health?: Health) => (health && states[health]?.tone) ?? "off";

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
      <div class="spread">
        <strong>
          <ObjectLink group={group} of={source}>
            {title}
          </ObjectLink>
          {!source && cluster}
        </strong>
        <HealthMark of={health} />
      </div>
      {nodes.slice(0, mostNodes).map((node, index) => (
        <div key={index} class="spread">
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

/** Certificates are marked this long before they expire, as in the alerts. */
const soonMs = 14 * 86_400_000;

export function Expiry({ at }: { at?: string }) {
  if (!at) return null;
  const left = Date.parse(at) - now.value;
  const text = (
    <time dateTime={at} title={absoluteTime(at)}>
      {left < 0 && "expired "}
      {relativeTime(at)}
    </time>
  );
  return left < soonMs ? <Status tone={left < 0 ? "bad" : "warn"}>{text}</Status> : text;
}
