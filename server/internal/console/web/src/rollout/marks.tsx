// How other views mention rollouts.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { DataPlane, ResourceKey, Rollout, RolloutEvent, Summary } from "../api/types";
import { enumWord } from "../format";
import { summaryOf, versionOf } from "../group/state";
import { groupUrl } from "../router";
import { Status, type Tone } from "../ui/Status";

export const rolloutUrl = (group?: string, id?: string) => groupUrl(group, "/rollout", { id });
export const stateOf = (rollout: Rollout) => enumWord(rollout.state, "ROLLOUT_STATE_");
export const stepOf = ({ step = 0, plan }: Rollout) => `step ${step + 1} of ${plan?.steps?.length}`;

const tones: Record<string, Tone> = { running: "warn", paused: "warn", finished: "ok", reverted: "bad" };
export const toneOf = (rollout: Rollout) => tones[stateOf(rollout)] ?? "off";

/** Marks a group whose rollout runs, or has reverted itself in the newest revision. */
export function RolloutMark({ of: { group, rollout: running, last_change } }: { of: Summary }) {
  const rollout = running ?? last_change?.rollout?.rollout;
  if (!rollout || (!running && stateOf(rollout) !== "reverted")) return null;
  return (
    <a href={rolloutUrl(group?.id)}>
      <Status tone={toneOf(rollout)}>
        rollout {stateOf(rollout)}, {stepOf(rollout)}
      </Status>
    </a>
  );
}

/** Describes a transition in the history. */
export function RolloutEventLink({ group, event: { action, rollout = {} } }: { group: string; event: RolloutEvent }) {
  const words: Record<string, string> = {
    start: "started",
    advance: `advanced to ${stepOf(rollout)}`,
    extend: "extended its cohort",
    pause: "paused",
    resume: "resumed",
    approve: `approved at ${stepOf(rollout)}`,
  };
  const text = `Rollout ${rollout.id} ${words[enumWord(action, "ROLLOUT_ACTION_")] ?? stateOf(rollout)}`;
  return (
    <a href={rolloutUrl(group, rollout.id)}>{rollout.ended_revision ? <Status tone={toneOf(rollout)}>{text}</Status> : text}</a>
  );
}

/** Returns a function that names the side that a data plane is given; undefined unless the group has a rollout. */
export function useSides(group = "") {
  const id = summaryOf(group)?.rollout?.id;
  const { data } = useQuery([group, id], async () => (id ? new Set((await api.rollout(group, id)).rollout?.cohort) : undefined), {
    refresh: versionOf(group),
  });
  if (!data) return undefined;
  return ({ id = "", stageable }: DataPlane) => (!stageable ? "stable, cannot take part" : data.has(id) ? "candidate" : "stable");
}

/** Returns the id of the running rollout, if it stages the object. */
export function useStagedIn(group: string, key: ResourceKey) {
  const id = summaryOf(group)?.rollout?.id;
  const { data } = useQuery([group, id], async () => (id ? (await api.rollout(group, id)).rollout?.staged : undefined));
  return data?.some((staged) => staged.kind === key.kind && staged.id === key.id) ? id : undefined;
}
