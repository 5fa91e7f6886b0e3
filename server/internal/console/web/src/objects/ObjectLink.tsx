import type { ComponentChildren } from "preact";
import type { ResourceKey } from "../api/types";
import { titleOf } from "../objects";
import { objectUrl } from "../router";

/** A link to an object, by default with its kind and name. It is nothing without a key. */
export function ObjectLink({ group, of, children }: { group: string; of?: ResourceKey; children?: ComponentChildren }) {
  return of?.id ? <a href={objectUrl(group, of)}>{children ?? titleOf(of)}</a> : null;
}
