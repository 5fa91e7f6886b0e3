// How objects are named and summarized. Their rules are the server's.
import type { Resource, ResourceKey, Upstream } from "./api/types";

/** The kinds in the order of their tabs, each with the text that a new object starts from. */
export const kinds: Record<string, { title: string; example?: string }> = {
  service: {
    title: "Services",
    example: `services:
  - id: example
    name: example
    upstream:
      nodes:
        - {host: 10.0.0.1, port: 8080}
    routes:
      - id: example
        name: example
        uris: [/example/*]
`,
  },
  route: {
    title: "Routes",
    example: "routes:\n  - id: example\n    name: example\n    service_id: example\n    uris: [/example/*]\n",
  },
  consumer: {
    title: "Consumers",
    example: `consumers:
  - username: example
    # credentials:
    #   - {name: key, type: key-auth, config: {key: A-LONG-RANDOM-TEXT}}
`,
  },
  ssl: {
    title: "Certificates",
    example: `ssls:
  - id: example
    snis: [example.com]
    # An ACME issuer of the servers. For your own certificate, write cert and key instead.
    acme: le
`,
  },
  global_rule: { title: "Global rules", example: "global_rules:\n  request-id: {}\n" },
  credential: { title: "Credentials" },
  upstream: { title: "Upstreams" },
  stream_route: { title: "Stream routes" },
  plugin_config: { title: "Plugin configs" },
  custom_plugin: { title: "Custom plugins" },
  consumer_group: { title: "Consumer groups" },
  listener: { title: "Listeners" },
  plugin_metadata: { title: "Plugin metadata" },
  xds_resource: { title: "xDS resources" },
  settings: { title: "Settings" },
};

/** The fields that objects are recognized by. Each kind has some of them. */
export interface Body extends Pick<Upstream, "nodes" | "discovery_type" | "service_name" | "discovery_args"> {
  id?: string;
  name?: string;
  desc?: string;
  username?: string;
  consumer?: string;
  snis?: string[];
  acme?: string;
  methods?: string[];
  type?: string;
  protocol?: string;
  port?: number;
  server_port?: number;
  upstream?: Upstream;
  status?: number;
  plugins?: Record<string, { functions?: unknown }>;
  source?: string;
  module?: { phases?: string[] };
  labels?: Record<string, string>;
}

export const ownerOf = (body: Body) => body.labels?.["muster/owner"];

/** Returns labels as `name=value`. */
export const labelTexts = (labels: Record<string, string> = {}) =>
  Object.entries(labels).map(([name, value]) => `${name}=${value}`);

export const bodyOf = (resource: Resource = {}) => (Object.values(resource)[0] ?? {}) as Body;

/** Returns the Lua of an object, by the paths of its fields. */
export function sourcesOf(resource?: Resource): Record<string, string> {
  const { source, plugins } = bodyOf(resource);
  const inline = ["serverless-pre-function", "serverless-post-function"].flatMap((name) =>
    [plugins?.[name]?.functions ?? []].flat().map((text, index) => [`plugins.${name}.functions[${index}]`, `${text}`]),
  );
  return source ? { source } : Object.fromEntries(inline);
}

export const kindOf = (key: ResourceKey) => key.kind?.slice("KIND_".length).toLowerCase() ?? "";

export const keyFrom = (kind: string, id?: string) => ({ kind: `KIND_${kind.toUpperCase()}`, id }) as ResourceKey;

export function keyOf(resource: Resource = {}): ResourceKey {
  const [kind = "", { id, username, consumer }] = [Object.keys(resource)[0], bodyOf(resource)];
  return keyFrom(kind, kind === "settings" ? "group" : kind === "credential" ? `${consumer}/${id}` : (username ?? id));
}

/** Returns what people call an object. */
export function labelOf(key: ResourceKey, name?: string): string {
  const id = key.display_name ?? key.id ?? "";
  return id.replace(/[0-9a-f]{40}$/, (hash) => name ?? `${hash.slice(0, 8)}…`);
}

export const nameOf = (resource?: Resource) => bodyOf(resource).name ?? bodyOf(resource).snis?.join(",");

/** Returns `route/pay`. */
export const titleOf = (key: ResourceKey, name?: string) => `${kindOf(key)}/${labelOf(key, name)}`;

export const sameKey = (a?: ResourceKey, b?: ResourceKey) => Boolean(a && b) && a?.kind === b?.kind && a?.id === b?.id;

/** Returns the first values of a list, and how many follow. */
export const few = (values: string[] = [], total = values.length) =>
  values.slice(0, 2).join(", ") + (total > 2 ? ` +${total - 2}` : "");

/** Returns the addresses of an object's own nodes, or its query to a registry, such as `consul:orders`. */
export function nodesOf(body: Body): string {
  const { nodes, discovery_type: type, service_name: service, discovery_args: args } = body.upstream ?? body;
  const { namespace_id: namespace = "", group_name: group = "" } = (args ?? {}) as Record<string, string>;
  if (type) return `${type}:${namespace || group ? `${namespace}/${group}/` : ""}${service}`;
  return few(nodes?.map(({ host, port }) => (port ? `${host}:${port}` : `${host}`)));
}
