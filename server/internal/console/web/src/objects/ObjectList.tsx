// A page of objects, with the columns of their kind.
import type { ComponentChildren } from "preact";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { ObjectSummary, RefusalCount, ResourceKey, Resources } from "../api/types";
import { rev } from "../format";
import { healthVersionOf } from "../group/state";
import { type Body, bodyOf, few, keyOf, kindOf, labelOf, nodesOf, ownerOf, sameKey } from "../objects";
import { objectUrl, param, revisionUrl } from "../router";
import { Tags } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { Status } from "../ui/Status";
import { type Column, pageSize, Table } from "../ui/Table";
import { AcmeMark, useAcmeNames } from "./Acme";
import { Expiry, HealthMark, wantedHealth } from "./Health";
import { ObjectLink } from "./ObjectLink";

/** Loads the page and order that the URL names. */
export function useObjects(
  group: string,
  kind: string | undefined,
  more: { search?: string; parent?: string; page_size?: number },
) {
  const sort = param("sort") ?? "name";
  const query = {
    kinds: kind,
    order: kind === "ssl" && sort.endsWith("expiry") ? "expiry" : "name",
    descending: sort.startsWith("-"),
    health: wantedHealth(),
    settings: true,
    counts: true,
    summaries: true,
    page_size: pageSize,
    page_token: param("page"),
    ...more,
  };
  return useQuery([group, query], () => api.resources(group, query), { refresh: healthVersionOf(group), keep: true });
}

interface Row {
  key: ResourceKey;
  body: Body;
  summary: ObjectSummary;
  revision?: string;
  author?: string;
}

interface Props {
  group: string;
  label: string;
  /** The kind of all objects, if they have one. */
  kind?: string;
  list: Resources;
  refusals: RefusalCount[];
  /** Set if all objects belong to the one whose page this is. */
  members?: boolean;
  /** Returns the links of a last column. */
  actions?: (key: ResourceKey, body: Body) => ComponentChildren;
}

export function ObjectList({ group, label, kind, list, refusals, members, actions }: Props) {
  const rows = (list.resources ?? []).map(({ resource, display_name, summary = {}, revision, author }): Row => {
    return { key: { ...keyOf(resource), display_name }, body: bodyOf(resource), summary, revision, author };
  });
  const name: Column<Row> = {
    title: "Name",
    sort: "name",
    cell: ({ key, body }) => (
      <span class="inline">
        <a class="name" href={objectUrl(group, key)}>
          {labelOf(key)}
        </a>
        {body.name && !labelOf(key).endsWith(body.name) && <span class="muted">{body.name}</span>}
        {ownerOf(body) && <span class="tag">owner: {ownerOf(body)}</span>}
        {refusals.some(({ refusal }) => sameKey(refusal?.objects?.[0], key)) && <Status tone="bad">refused</Status>}
        {body.status === 0 && <Status tone="off">disabled</Status>}
      </span>
    ),
  };
  const claims = kind === "ssl" && rows.some(({ body }) => body.acme);
  const acme = useAcmeNames(group, claims);
  const issuer: Column<Row> | false = claims && {
    title: "Issuer",
    class: "line text fill",
    cell: ({ body }) => body.acme && (body.status === 0 ? body.acme : <AcmeMark query={acme} of={body} />),
  };
  const changed: Column<Row> = {
    title: "Changed",
    class: "optional",
    cell: ({ revision, author }) => (
      <>
        <a href={revisionUrl(group, revision)}>{rev(revision)}</a> <span class="muted">{author}</span>
      </>
    ),
  };
  return (
    <>
      <Table
        label={label}
        rows={rows}
        id={({ key }) => `${key.kind}/${key.id}`}
        columns={[
          name,
          ...columnsOf(group, kind, members, issuer),
          changed,
          actions ? { title: "Actions", class: "end", cell: ({ key, body }) => actions(key, body) } : false,
        ]}
      />
      <Pager
        shown={rows.length}
        total={list.total}
        offset={list.offset ?? 0}
        next={list.next_page_token}
        previous={list.previous_page_token}
      />
    </>
  );
}

const hostsOf = ({ hosts, host_count }: ObjectSummary) => few(hosts, host_count);
const pathsOf = ({ body, summary }: Row) => [body.methods?.join(","), few(summary.paths)].filter(Boolean).join(" ");
const code = (text: string) => text && <code title={text}>{text}</code>;

/** Returns the columns between the name and the last change. On a narrow screen, `line` columns get a line each. */
function columnsOf(
  group: string,
  kind: string | undefined,
  members = false,
  issuer: Column<Row> | false = false,
): (Column<Row> | false)[] {
  const health: Column<Row> = { title: "Health", class: "end", cell: ({ summary }) => <HealthMark of={summary.health} /> };
  const hosts: Column<Row> = {
    title: "Hosts",
    class: "line",
    cell: ({ summary }) => code(hostsOf(summary)) || <span class="muted">any host</span>,
  };
  const plugins: Column<Row> = {
    title: "Plugins",
    class: "optional text fill",
    cell: ({ body }) => <Tags of={Object.keys(body.plugins ?? {})} />,
  };
  const parent = (title: string): Column<Row> | false =>
    !members && {
      title,
      class: "optional",
      cell: ({ summary: { parent } }) => (
        <ObjectLink group={group} of={parent}>
          {parent && labelOf(parent)}
        </ObjectLink>
      ),
    };
  const target = (title: string, more = ""): Column<Row> => ({
    title,
    class: `optional ${more}`,
    cell: ({ key, body, summary: { upstream } }) =>
      code(nodesOf(body)) || (!sameKey(upstream, key) && <ObjectLink group={group} of={upstream} />),
  });
  const text = (title: string, of: (body: Body) => string | number | undefined, classes = "optional"): Column<Row> => ({
    title,
    class: classes,
    cell: ({ body }) => of(body),
  });
  const description = text("Description", (body) => body.desc, "optional fill muted");
  switch (kind) {
    case undefined:
      return [
        { title: "Kind", class: "muted", cell: ({ key }) => kindOf(key) },
        health,
        { title: "Matches", class: "line", cell: (row) => code([hostsOf(row.summary), pathsOf(row)].filter(Boolean).join(" ")) },
        target("Sends to"),
        plugins,
      ];
    case "service":
      return [health, hosts, target("Upstream"), plugins];
    case "route":
      return [health, hosts, { title: "Paths", class: "line", cell: (row) => code(pathsOf(row)) }, parent("Service"), plugins];
    case "stream_route":
      return [health, text("Port", (body) => body.server_port, ""), hosts, parent("Service"), target("Upstream", "fill")];
    case "upstream":
      return [health, { title: "Nodes", class: "line", cell: ({ body }) => code(nodesOf(body)) }, description];
    case "ssl":
      return [
        {
          title: "Expires",
          sort: "expiry",
          cell: ({ body, summary }) =>
            body.acme && !summary.expires_at ? <Status tone="warn">self-signed</Status> : <Expiry of={summary} />,
        },
        { title: "Hosts", class: issuer ? "optional text" : "optional text fill", cell: ({ summary }) => code(hostsOf(summary)) },
        issuer,
        text("Type", (body) => body.type ?? "server"),
      ];
    case "credential":
      return [parent("Consumer"), { ...plugins, title: "Type", class: "text fill" }];
    case "listener":
      return [text("Protocol", (body) => body.protocol ?? "http", ""), text("Port", (body) => body.port, ""), description];
    case "consumer":
    case "consumer_group":
    case "plugin_config":
      return [
        { ...plugins, class: "text fill" },
        { ...description, class: "optional muted" },
      ];
    case "custom_plugin":
      return [text("Phases", (body) => body.module?.phases?.join(", ") ?? "library", ""), description];
    case "global_rule":
      return [{ ...plugins, class: "text fill" }];
  }
  return [description];
}
