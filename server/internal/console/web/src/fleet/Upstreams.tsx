import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { command, enumWord, every, number, plural } from "../format";
import { titleOf } from "../objects";
import { objectUrl } from "../router";
import { Command, Empty, Loaded, Panel, Time } from "../ui/Page";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";

export function Upstreams({ group }: { group: string }) {
  const query = useQuery([group], () => api.upstreamStatus(group), { refresh: every(5) });
  return (
    <>
      <Panel title="Nodes that are down">
        <Loaded query={query}>
          {({ down, down_total = 0, reporting, unknown, checked_upstreams, unchecked_upstreams }) => (
            <>
              <p class="toolbar muted">
                Reported by {plural(reporting, "data plane")}, for {plural(checked_upstreams, "upstream")} with health checks.
                {unknown && ` Missing or incomplete: the reports of ${plural(unknown, "data plane")}.`}
                {unchecked_upstreams && ` Unknown: the health of ${plural(unchecked_upstreams, "upstream")} without checks.`}
                {down && down_total > down.length && ` ${number(down_total - down.length)} more nodes are down.`}
              </p>
              {down ? (
                <Table
                  steady
                  label="Nodes that are down"
                  rows={down}
                  id={(node) => `${node.cluster} ${node.address}`}
                  columns={[
                    {
                      title: "Upstream",
                      cell: ({ source, source_name, cluster }) =>
                        source ? <a href={objectUrl(group, source)}>{titleOf(source, source_name)}</a> : cluster,
                    },
                    { title: "Node", cell: (node) => <code>{node.address}</code> },
                    {
                      title: "Reason",
                      cell: (node) => (
                        <Status tone="bad">{node.reasons?.map((r) => enumWord(r, "DOWN_REASON_")).join(", ")}</Status>
                      ),
                    },
                    { title: "Since", class: "optional", cell: (node) => <Time at={node.since} /> },
                    {
                      title: "Seen from",
                      class: "text fill",
                      cell: (node) => `${plural(node.data_planes, "data plane")}: ${node.data_plane_ids?.join(", ")}`,
                    },
                  ]}
                />
              ) : (
                <Empty title="No node is reported down">
                  To find failing nodes, give each upstream a health check in its field checks.
                </Empty>
              )}
            </>
          )}
        </Loaded>
      </Panel>
      <Command text={command("upstream status", ["-g", group])} />
    </>
  );
}
