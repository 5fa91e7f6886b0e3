import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { RefusalCount, Resources } from "../api/types";
import { RefusalBanners, useRefusals } from "../fleet/Refusals";
import { command, rev } from "../format";
import { bodyOf, keyFrom, keyOf, kindOf, kinds, labelOf, matchOf, nameOf, nodesOf, titleOf } from "../objects";
import { groupUrl, objectUrl, param, revisionUrl } from "../router";
import { Facet, Search } from "../ui/Filters";
import { Command, Empty, Loaded, Panel, Tags } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { Status } from "../ui/Status";
import { pageSize, Table } from "../ui/Table";
import { summaryOf, useRestriction, versionOf } from "./state";

export function Objects({ group }: { group: string }) {
  const [kind, search] = [param("kind"), param("q")];
  const query = { kinds: kind, search, settings: true, counts: true, page_size: pageSize, page_token: param("page") };
  const list = useQuery([group, query], () => api.resources(group, query), { refresh: versionOf(group), keep: true });
  const refusals = useRefusals(group);
  const counts = list.data?.counts ?? {};
  const total = Object.values(counts).reduce((a, b) => a + b, 0);
  const create = useRestriction(group, "write", kind ?? "service") === "" && (
    <a class="button primary" href={groupUrl(group, "/new", { kind })}>
      New object
    </a>
  );
  return (
    <>
      <RefusalBanners of={refusals} total={summaryOf(group)?.refused_objects} />
      <Panel>
        <div class="toolbar">
          <Search label="Search name, host, path, plugin or label" />
          <div class="actions">{create}</div>
        </div>
        <nav class="toolbar facets" aria-label="Kinds">
          <Facet name="kind" count={list.data && total}>
            All
          </Facet>
          {Object.entries(kinds).map(([name, { title, example }]) =>
            example || counts[name] || name === kind ? (
              <Facet key={name} name="kind" value={name} count={list.data && (counts[name] ?? 0)}>
                {title}
              </Facet>
            ) : null,
          )}
        </nav>
        <Loaded query={list}>
          {({ resources, next_page_token }) =>
            resources ? (
              <>
                <ObjectTable group={group} rows={resources} refusals={refusals} />
                <Pager shown={resources.length} total={kind ? counts[kind] : total} next={next_page_token} />
              </>
            ) : search ? (
              <Empty title="No object matches">Every word must occur in an id, name, host, path, node, plugin or label.</Empty>
            ) : !create ? (
              <Empty title="Nothing here yet" />
            ) : (
              <Empty
                title="Nothing here yet"
                action={<Command text={command("apply -f FILE", ["-g", group])} label="Command that applies a file" />}
              >
                {kind ? "Add the first one with New object" : "Start with a service and its routes: choose New object"}, or apply
                a file.
              </Empty>
            )
          }
        </Loaded>
      </Panel>
      <Command text={command("get", kind, ["-g", group])} />
    </>
  );
}

interface TableProps {
  group: string;
  rows: NonNullable<Resources["resources"]>;
  refusals: RefusalCount[];
}

function ObjectTable({ group, rows, refusals }: TableProps) {
  const refused = refusals.flatMap(({ refusal }) => refusal?.objects?.slice(0, 1) ?? []);
  return (
    <Table
      label="Objects"
      rows={rows.map((row) => ({ ...row, key: keyOf(row.resource), body: bodyOf(row.resource) }))}
      id={({ key }) => `${key.kind}/${key.id}`}
      columns={[
        {
          title: "Name",
          cell: ({ key, body, resource }) => (
            <span class="inline">
              <a class="name" href={objectUrl(group, key)}>
                {labelOf(key, nameOf(resource))}
              </a>
              {refused.some(({ kind, id }) => kind === key.kind && id === key.id) && <Status tone="bad">refused</Status>}
              {body.status === 0 && <Status tone="off">disabled</Status>}
            </span>
          ),
        },
        { title: "Kind", cell: ({ key }) => kindOf(key) },
        { title: "Matches", cell: ({ body }) => <code>{matchOf(body)}</code> },
        {
          title: "Sends to",
          class: "optional",
          cell: ({ body }) => {
            const target = body.upstream_id ? keyFrom("upstream", body.upstream_id) : keyFrom("service", body.service_id);
            return nodesOf(body) ? (
              <code>{nodesOf(body)}</code>
            ) : (
              target.id && <a href={objectUrl(group, target)}>{titleOf(target)}</a>
            );
          },
        },
        { title: "Plugins", class: "optional text fill", cell: ({ body }) => <Tags of={Object.keys(body.plugins ?? {})} /> },
        {
          title: "Changed",
          class: "optional",
          cell: ({ revision, author }) => (
            <>
              <a href={revisionUrl(group, revision)}>{rev(revision)}</a> <span class="muted">{author}</span>
            </>
          ),
        },
      ]}
    />
  );
}
