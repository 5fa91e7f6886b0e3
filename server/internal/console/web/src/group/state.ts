// What the views of a group need from its live summary.
import { useCan } from "../api/hooks";
import { summaries } from "../api/live";
import { every } from "../format";

export const summaryOf = (group: string) => summaries.value?.get(group);

/** Returns a value that changes with the group's content, to refresh a query by. */
export function versionOf(group: string): string {
  const { epoch, revision } = summaryOf(group)?.group ?? {};
  return `${epoch}.${revision}`;
}

/** Returns a value to refresh a query by whose result has the health of upstreams, which changes without a revision. */
export function healthVersionOf(group: string): unknown {
  const { down_upstreams, degraded_upstreams } = summaryOf(group) ?? {};
  return [versionOf(group), down_upstreams, degraded_upstreams, every(5)];
}

/** Returns why the caller cannot change objects of a kind: empty if they can, undefined while that is unknown. */
export function useRestriction(group: string, verb: "write" | "delete", kind: string, owner?: string): string | undefined {
  const allowed = useCan(verb, kind, group, owner);
  const manager = summaryOf(group)?.group?.managed_by;
  if (owner && allowed === false) return `It belongs to the owner ${owner}, whose objects you may not change.`;
  if (manager && manager !== "manual" && !owner)
    return `The controller ${manager} manages this group, and would undo changes made here.`;
  if (allowed === undefined) return undefined;
  return allowed ? "" : "Your role does not allow changes here.";
}
