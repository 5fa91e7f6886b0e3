// Display names in place of the derived ids that a text quotes.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { Names, ResourceKey } from "../api/types";

const derived = /\b[0-9a-f]{40}\b/g;
/** The server's limit. */
const mostIds = 1000;

/**
 * Returns a function that replaces the derived ids that occur anywhere in `source`. The server is asked for those
 * that are not among `keys`. Digits that name no object stay, because they may be a commit or a fingerprint.
 */
export function useNames(group: string, source: unknown, keys: (ResourceKey | undefined)[]) {
  const known = new Map(keys.map((key) => [key?.id?.split("/").at(-1), key?.display_name]));
  const quoted = new Set(
    JSON.stringify(source ?? "")
      .replaceAll("\\n", " ")
      .match(derived),
  );
  const ids = [...quoted].filter((id) => !known.get(id)).slice(0, mostIds);
  const { data, error, superseded } = useQuery(
    [group, ids],
    async (): Promise<Names> => (ids.length ? api.names(group, ids) : {}),
    {
      keep: true,
    },
  );
  return (text = "") => text.replace(derived, (id) => known.get(id) ?? data?.names?.[id] ?? (superseded && !error ? "…" : id));
}
