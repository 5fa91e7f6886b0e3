// The ways from an object to other groups.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { summaries } from "../api/live";
import type { ResourceKey } from "../api/types";
import { summaryOf } from "../group/state";
import { kindOf } from "../objects";
import { groupUrl } from "../router";

export const driftUrl = (group: string | undefined, key: ResourceKey) =>
  groupUrl(group, "/drift", { kind: kindOf(key), id: key.id });
export const promoteUrl = (group: string, key: ResourceKey, to?: string) =>
  groupUrl(group, "/promote", { kind: kindOf(key), id: key.id, to });

export const nameOfGroup = (id = "") => summaryOf(id)?.group?.name ?? id;

/** Loads the groups to which the caller may publish an object. */
export const useTargets = (group: string, key: ResourceKey) =>
  useQuery([group, key.kind, key.id], () => api.promotionTargets(group, kindOf(key), key.id ?? ""), {
    refresh: summaries.value?.size,
  });

/** The actions of an object's page. */
export function OtherGroups({ group, of: key }: { group: string; of: ResourceKey }) {
  const targets = useTargets(group, key).data?.groups;
  return (
    <>
      {(summaries.value?.size ?? 0) > 1 && (
        <a class="button" href={driftUrl(group, key)}>
          Compare groups
        </a>
      )}
      {targets && (
        <a class="button" href={promoteUrl(group, key)}>
          Publish to…
        </a>
      )}
    </>
  );
}
