// The request that publishes the objects of an editor or a form.
import * as api from "../api/calls";
import type { Change, CommitResponse, ObjectText, ResourceKey } from "../api/types";
import { bodyOf, keyOf, kindOf, ownerOf, sameKey, titleOf } from "../objects";
import { pastDeliveries, sameEdition } from "./deliveries";
import type { SendOptions } from "./Review";

/** A stored object, as it was read before a change. */
export interface Editing {
  key: ResourceKey;
  base: ObjectText;
}

/**
 * Commits puts. The object of `editing` must be as it was read, and all others must be new. The request names the
 * owner of that object, or else the one that the puts have.
 */
export async function commitChanges(
  group: string,
  changes: Change[],
  options: SendOptions,
  editing?: Editing,
): Promise<CommitResponse> {
  const keys = changes.map(({ put }) => keyOf(put));
  const isEdited = (key: ResourceKey) => sameKey(key, editing?.key);
  const owner = editing?.base.owner ?? changes.map(({ put }) => ownerOf(bodyOf(put))).find(Boolean);
  function commit(revision?: string) {
    const preconditions = keys.map((key) => ({ key, revision: isEdited(key) ? revision : "0" }));
    return api.commit(group, { ...options, changes, preconditions, owner });
  }
  async function storedRevision() {
    if (!editing) return undefined;
    const stored = await api.objectText(group, kindOf(editing.key), editing.key.id ?? "", false).catch(() => undefined);
    return stored && sameEdition(stored, editing.base) ? stored.revision : undefined;
  }
  const response = await pastDeliveries(editing?.base.revision, commit, storedRevision);
  if (!editing || keys.some(isEdited)) return response;
  const message = `${titleOf(editing.key)} stays as it is, because the text no longer declares it. Another id is another object.`;
  return { ...response, warnings: [{ message }, ...(response.warnings ?? [])] };
}
