// Finds the object that a URL names. As on the command line, an id takes precedence over a name.
import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { number } from "../format";
import { versionOf } from "../group/state";
import { bodyOf, few, keyOf, labelOf, ownerOf } from "../objects";
import { groupUrl, objectUrl } from "../router";
import { Empty, Loaded, Panel } from "../ui/Page";
import { pageSize, Table } from "../ui/Table";
import { ObjectLink } from "./ObjectLink";

interface Props {
  group: string;
  kind: string;
  /** An id, a display name, or a route's after its service's. */
  name: string;
  /** Returns where one of several objects with the name leads; by default to its page. */
  href?: (id: string) => string;
  /** Shown with the name as the id if no object has it. By default the page says so. */
  absent?: boolean;
  children: (id: string) => ComponentChildren;
}

/** Stays with the object that it has found, also when that is renamed or deleted. Give it a key if its properties change. */
export function Named({ group, kind, name, href, absent, children }: Props) {
  const chosen = useRef<string>(undefined);
  const version = useRef<string>(undefined);
  if (!chosen.current) version.current = versionOf(group);
  const query = useQuery([group, kind, name], () => findObjects(group, kind, name), { refresh: version.current });
  chosen.current ??= query.data?.total === 1 ? query.data.choices[0]?.key.id : undefined;
  if (chosen.current) return children(chosen.current);
  return (
    <Loaded query={query}>
      {({ choices, total }) => {
        if (!total && absent) return children(name);
        if (!total) {
          return (
            <Empty title="There is no such object" action={<a href={groupUrl(group, "", { kind, q: name })}>Search for it</a>}>
              No {kind} of this group has the id or name {name}. It may have been renamed or deleted.
            </Empty>
          );
        }
        return (
          <Panel title={`${number(total)} objects are called ${kind}/${name}`}>
            <Table
              label="Objects with this name"
              rows={choices}
              id={({ key }) => key.id ?? ""}
              columns={[
                {
                  title: "Name",
                  cell: ({ key }) => (
                    <a class="name" href={href?.(key.id ?? "") ?? objectUrl(group, key)}>
                      {labelOf(key)}
                    </a>
                  ),
                },
                { title: "Belongs to", cell: ({ summary }) => <ObjectLink group={group} of={summary?.parent} /> },
                {
                  title: "Matches",
                  class: "text fill line",
                  cell: ({ summary }) => [few(summary?.hosts, summary?.host_count), few(summary?.paths)].join(" "),
                },
                { title: "Id", class: "optional muted", cell: ({ key }) => labelOf({ id: key.id }) },
              ]}
            />
          </Panel>
        );
      }}
    </Loaded>
  );
}

/** Returns the object with this id, or else those with this name. */
export async function findObjects(group: string, kind: string, name: string) {
  const query = { kinds: kind, order: "name", summaries: true, settings: true, page_size: pageSize };
  const byId = await api.resources(group, { ...query, ids: name });
  const { resources = [], total = 0 } = byId.total ? byId : await api.resources(group, { ...query, names: name });
  return {
    total,
    choices: resources.map(({ resource, display_name, summary }) => ({
      key: { ...keyOf(resource), display_name },
      name: bodyOf(resource).name,
      owner: ownerOf(bodyOf(resource)),
      summary,
    })),
  };
}
