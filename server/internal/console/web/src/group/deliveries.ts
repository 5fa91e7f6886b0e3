// The servers make revisions that only deliver secrets and certificates. They must not fail anybody's change.
import * as api from "../api/calls";
import { Code, hasCode } from "../api/http";
import type { ObjectText } from "../api/types";

export const serversAuthor = "muster";
const mostAttempts = 20;

/** Reports whether an object is as it was read, apart from deliveries. After a restore, the same revision can have other content. */
export const sameEdition = (now: ObjectText, read: ObjectText) =>
  now.text === read.text && (now.revision === read.revision || now.author === serversAuthor);

/** Returns the group's revision if only deliveries have followed an earlier one. */
export async function afterDeliveries(group: string, base = "0") {
  const { revisions = [] } = await api.revisions(group, { max_changes: 0, stale: false });
  const kept = revisions.findIndex(({ revision }) => Number(revision) <= Number(base));
  if (kept <= 0 || revisions.slice(0, kept).some(({ author, rollout }) => author !== serversAuthor || rollout)) return;
  const { total, to } = await api.diff(group, {
    from: revisions[kept]?.revision,
    to: revisions[0]?.revision,
    page_size: 1,
    stale: false,
  });
  return total ? undefined : to;
}

/** Sends a change that is based on a revision. After a conflict it is sent again, if advance returns another revision. */
export async function pastDeliveries<T>(
  revision: string | undefined,
  send: (revision?: string) => Promise<T>,
  advance: (revision?: string) => Promise<string | undefined>,
) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await send(revision);
    } catch (error) {
      const next = revision && attempt < mostAttempts && hasCode(error, Code.Aborted) && (await advance(revision));
      if (!next || next === revision) throw error;
      revision = next;
    }
  }
}
