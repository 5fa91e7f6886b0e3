// How other views mention rollouts.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { caller } from "../api/session";
import type { DataPlane, ResourceKey, Rollout, RolloutEvent, RolloutProgress, Summary } from "../api/types";
import { enumWord } from "../format";
import { summaryOf, versionOf } from "../group/state";
import { groupUrl } from "../router";
import { Status, type Tone } from "../ui/Status";

export const rolloutUrl = (group?: string, id?: string) => groupUrl(group, "/rollout", { id });
export const stateOf = (rollout: Rollout) => enumWord(rollout.state, "ROLLOUT_STATE_");
export const stepOf = ({ step = 0, plan }: Rollout) => `step ${step + 1} of ${plan?.steps?.length}`;

export const needsApproval = ({ held, approved, ended_revision }: Rollout, progress?: RolloutProgress) =>
  Boolean(held || progress?.waits_for_approval) && !approved && !ended_revision;

/** Ends the reason of a hold whose cohort looks worse; `steering.AbortHint` in Go. */
const abortHint = "; the cohort looks worse, so abort the rollout unless that is intended";

/** Reports whether an approval could spread an outage. */
export const looksWorse = ({ held, ended_revision }: Rollout, progress?: RolloutProgress) =>
  Boolean(progress?.looks_worse || held?.endsWith(abortHint)) && !ended_revision;

/** Describes a rollout that has not ended, if it waits for a person. */
export const waitOf = (rollout: Rollout, progress?: RolloutProgress) =>
  needsApproval(rollout, progress) && (looksWorse(rollout, progress) ? "looks worse" : "needs approval");

const tones: Record<string, Tone> = { running: "warn", paused: "warn", finished: "ok", reverted: "bad" };
export const toneOf = (rollout: Rollout) => tones[stateOf(rollout)] ?? "off";

/** Marks a group whose rollout runs, or has reverted itself in the newest revision. */
export function RolloutMark({ of: { group, rollout: running, last_change } }: { of: Summary }) {
  const rollout = running ?? last_change?.rollout?.rollout;
  if (!rollout || (!running && stateOf(rollout) !== "reverted")) return null;
  return (
    <a href={rolloutUrl(group?.id)}>
      <Status tone={toneOf(rollout)}>
        rollout {waitOf(rollout) || stateOf(rollout)}, {stepOf(rollout)}
      </Status>
    </a>
  );
}

/** Describes a transition in the history. */
export function RolloutEventLink({ group, event: { action, rollout = {}, replaced } }: { group: string; event: RolloutEvent }) {
  const words: Record<string, string> = {
    start: replaced ? `started, and replaced rollout ${replaced.id}` : "started",
    hold: `held for approval at ${stepOf(rollout)}`,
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

/** Returns the ids of the rollout that this one replaced, and of the one that replaced it. */
export function useReplacements(group: string, { id, ended_revision }: Rollout) {
  const eventAt = async (revision?: string) =>
    revision
      ? (await api.revisions(group, { page_token: revision, limit: 1, max_changes: 0 })).revisions?.find(
          (r) => r.revision === revision,
        )?.rollout
      : undefined;
  const { data } = useQuery([group, id, ended_revision], () => Promise.all([eventAt(id), eventAt(ended_revision)]));
  const [start, end] = data ?? [];
  return { replaces: start?.replaced?.id, replacedBy: end?.replaced ? end.rollout?.id : undefined };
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

/** Reports whether the caller's write to a staged object would replace the group's rollout. */
export function mayReplace(id: string) {
  const { group, rollout } = summaryOf(id) ?? {};
  return Boolean(rollout && group?.rollout && rollout.author === caller.value?.name);
}
