// The URL is the state of the console: its path selects the view, and its query holds the filters.
import { computed, signal } from "@preact/signals";
import { useLayoutEffect } from "preact/hooks";
import { path, type Query, queryString, root } from "./api/http";
import type { ResourceKey } from "./api/types";
import { kindOf } from "./objects";

export const url = signal(new URL(location.href));

/** The decoded segments of the path after the root. */
export const segments = computed(() => url.value.pathname.slice(root.length).split("/").filter(Boolean).map(decode));

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

export const param = (name: string) => url.value.searchParams.get(name) ?? undefined;

/** Set while the page has text that leaving it would lose. */
export const unsaved = signal(false);

export function useUnsaved(edited: boolean) {
  useLayoutEffect(() => {
    unsaved.value = edited;
    return () => {
      unsaved.value = false;
    };
  }, [edited]);
}

export const mayDiscard = () => !unsaved.value || confirm("Discard your unpublished changes?");
const mayLeave = (to: URL) => to.pathname === url.value.pathname || mayDiscard();

export function navigate(href: string, { replace = false, state = null as unknown } = {}) {
  const to = new URL(href, location.href);
  if (!mayLeave(to)) return;
  history[replace ? "replaceState" : "pushState"](state, "", to);
  url.value = to;
}

/** Returns the current URL with other parameters, at the first page unless they name one. */
export function withParams(params: Query): string {
  return url.value.pathname + queryString({ ...Object.fromEntries(url.value.searchParams), page: undefined, ...params });
}

export const setParams = (params: Query) => navigate(withParams(params), { replace: true });

export const pageUrl = (page: string, query?: Query) => root + page + queryString(query);
export const groupUrl = (group?: string, rest = "", query?: Query) => pageUrl(path`groups/${group}` + rest, query);
export const objectUrl = (group: string | undefined, key: ResourceKey) =>
  groupUrl(group, path`/objects/${kindOf(key)}/${key.id}`);
export const dataPlaneUrl = (group?: string, id?: string) => groupUrl(group, path`/data-planes/${id}`);
export const revisionUrl = (group: string | undefined, revision?: string) => groupUrl(group, "/history/diff", { to: revision });

export function startRouter() {
  addEventListener("popstate", () => {
    const to = new URL(location.href);
    if (mayLeave(to)) url.value = to;
    else history.pushState(null, "", url.value);
  });
  addEventListener("beforeunload", (event) => {
    if (unsaved.value) event.preventDefault();
  });
  addEventListener("click", (event) => {
    const link = event.target instanceof Element && event.target.closest("a");
    if (!link || link.target || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey)
      return;
    if (!link.getAttribute("href")?.startsWith(root)) return;
    event.preventDefault();
    navigate(link.href);
  });
}
