// The stored objects that forms change or refer to.
import * as api from "../api/calls";
import type { ResourceKey } from "../api/types";
import type { Editing } from "../group/commit";
import { type Body, bodyOf, kindOf } from "../objects";
import { findObjects } from "../objects/Named";
import { fieldError } from "../ui/Form";

/** Returns an object with all the fields that a file can have, and masks for its secrets. */
export async function readObject<T = Body>(group: string, key: ResourceKey): Promise<{ body: T; editing: Editing }> {
  // The text comes first. If the object changes in between, its revision is outdated and publishing fails.
  const base = await api.objectText(group, kindOf(key), key.id ?? "", false);
  const { resource } = await api.object(group, kindOf(key), key.id ?? "", false);
  const body = { ...bodyOf(resource?.resource), create_time: undefined, update_time: undefined };
  return { body: body as T, editing: { key, base } };
}

/** Returns the object that a form's field names. */
export async function resolve(group: string, kind: string, field: string, name: string) {
  if (!name) throw fieldError(field, `Name a ${kind}.`);
  const { total, choices } = await findObjects(group, kind, name);
  const [found] = choices;
  if (!found) throw fieldError(field, `The group has no ${kind} ${name}.`);
  if (total > 1) throw fieldError(field, `Several ${kind}s have this name. Open the one that you mean, and start there.`);
  return found;
}

/** Returns the labels that give an object an owner. */
export const ownedBy = (owner?: string) => (owner ? { "muster/owner": owner } : undefined);
