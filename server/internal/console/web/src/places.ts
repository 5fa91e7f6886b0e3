// What each view is called, and where the manual describes it. `go test .` checks these links.
import { signal } from "@preact/signals";

export const manualUrl = (page: string) => `https://github.com/musterhq/muster/blob/main/${page}`;

interface Place {
  title: string;
  manual: string;
  /** Of a view that has no tab: the tab to which it belongs. */
  below?: string;
}

/** The views outside groups, by the first segment of their paths. */
export const sections = new Map<string, Place>([
  ["", { title: "Overview", manual: "docs/change/console.md" }],
  ["new-group", { title: "New group", manual: "docs/reference/objects.md#group", below: "" }],
  ["new-tenant", { title: "New tenant", manual: "docs/change/console-tasks.md#adding-a-tenant", below: "" }],
  ["search", { title: "Search", manual: "docs/change/many-groups.md" }],
  ["data-planes", { title: "Data planes", manual: "docs/operate/data-planes.md" }],
  ["topology", { title: "Topology", manual: "docs/operate/relays.md" }],
  ["access", { title: "Access", manual: "docs/operate/access.md" }],
  ["audit", { title: "Audit", manual: "docs/operate/audit.md" }],
]);

/** The views of a group, in the order of their tabs. */
export const groupViews = new Map<string, Place>([
  ["objects", { title: "Objects", manual: "docs/reference/objects.md" }],
  ["new", { title: "New objects", manual: "docs/change/console.md#editing", below: "objects" }],
  ["add", { title: "Add an object", manual: "docs/change/console-tasks.md", below: "objects" }],
  ["replace", { title: "Replace", manual: "docs/change/console-tasks.md", below: "objects" }],
  ["revoke", { title: "Revoke a key", manual: "docs/change/console-tasks.md#consumers-and-keys", below: "objects" }],
  [
    "promote",
    { title: "Publish to another group", manual: "docs/change/console-tasks.md#publishing-to-another-group", below: "objects" },
  ],
  ["drift", { title: "Compare groups", manual: "docs/change/console-tasks.md#comparing-groups", below: "objects" }],
  ["traffic", { title: "Traffic", manual: "docs/traffic/observability.md#live-traffic" }],
  ["plugins", { title: "Plugins", manual: "docs/reference/plugins.md" }],
  ["history", { title: "History", manual: "docs/reference/cli.md#muster-history" }],
  ["rollout", { title: "Rollout", manual: "docs/change/rollouts.md" }],
  ["data-planes", { title: "Data planes", manual: "docs/on-call/troubleshooting.md#inspecting-a-data-plane" }],
  ["add-data-plane", { title: "Add a data plane", manual: "docs/operate/data-planes.md", below: "data-planes" }],
  ["upstreams", { title: "Upstream health", manual: "docs/on-call/troubleshooting.md#upstream-nodes-that-are-down" }],
  ["trace", { title: "Trace", manual: "docs/on-call/troubleshooting.md#tracing-a-request" }],
  ["settings", { title: "Settings", manual: "docs/reference/objects.md#group" }],
]);

/** Returns a tab's path below its group. */
export const tabPath = (tab: string) => (tab === "objects" ? "" : `/${tab}`);

/** What the view calls itself; see useTitle. */
export const ownTitle = signal<string | undefined>();
