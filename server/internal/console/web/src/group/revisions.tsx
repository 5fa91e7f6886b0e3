// What the views of the history share.
import * as api from "../api/calls";
import type { RevertOffer, Revision, RollbackRefusals } from "../api/types";
import { rev } from "../format";
import { groupUrl } from "../router";
import { Time } from "../ui/Page";
import { useRestriction } from "./state";

export const previous = (revision: string) => `${Math.max(0, Number(revision) - 1)}`;

/** Returns a kept revision with its first change. */
export async function revisionOf(group: string, revision: string, stale = true) {
  // A page starts at the revision that its token names.
  const { revisions } = await api.revisions(group, { limit: 1, max_changes: 1, page_token: revision, stale });
  return revisions?.find((made) => made.revision === revision);
}

/** Returns which of some revisions can be restored or undone. If the server cannot say, a rollback's review will. */
export const checksOf = (group: string, revisions: string[]) =>
  api.checkRollbacks(group, revisions).catch((): RollbackRefusals => ({}));

/** A controller's group refuses a rollback with any owner. */
export const useMayRollBack = (group: string, owner?: string) =>
  [
    useRestriction(group, "write", "*"),
    useRestriction(group, "write", "*", owner),
    useRestriction(group, "delete", "*", owner),
  ].every((restriction) => restriction === "");

export function RollbackLink({ group, to, owner, refusal }: { group: string; to: string; owner?: string; refusal?: string }) {
  if (refusal)
    return (
      <span class="muted" title={refusal}>
        {rev(to)} cannot be restored
      </span>
    );
  return (
    <a href={groupUrl(group, "/history/rollback", { to, owner })}>
      Roll back to {rev(to)}
      {owner && ` with owner ${owner}`}
    </a>
  );
}

export const mayUndo = (offer?: RevertOffer) => offer !== undefined && !offer.refusal;

/** Shows nothing unless the server offers it to the caller. `named` is for places that do not show the revision. */
export function UndoLink({
  group,
  revision,
  offer,
  named,
}: {
  group: string;
  revision: string;
  offer?: RevertOffer;
  named?: boolean;
}) {
  const name = `Undo ${rev(revision)}`;
  if (!mayUndo(offer)) return null;
  return (
    <a href={groupUrl(group, "/history/undo", { revision })} aria-label={name}>
      {named ? name : "Undo"}
    </a>
  );
}

/** Says who made a revision, when and why. */
export function Origin({ of: made }: { of: Revision }) {
  return (
    <span>
      by {made.author}, <Time at={made.committed_at} />
      {made.message && `: ${made.message}`}
    </span>
  );
}
