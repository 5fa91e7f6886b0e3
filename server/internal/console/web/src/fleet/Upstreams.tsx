import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { command, enumWord, every, number, plural } from "../format";
import { HealthMark } from "../objects/Health";
import { ObjectLink } from "../objects/ObjectLink";
import { Command, Empty, Loaded, Panel, Time } from "../ui/Page";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";

export function Upstreams({ group }: { group: string }) {
  const query = useQuery([group], () => api.upstreamStatus(group), { refresh: every(5) });
  return (
    <>
      {query.data?.unhealthy && (
        <Panel title="Unhealthy upstreams">
          <Table
            steady
            label="Unhealthy upstreams"
            rows={query.data.unhealthy}
            id={({ cluster = "" }) => cluster}
            columns={[
              {
                title: "Upstream",
                cell: ({ source, title }) => (
                  <ObjectLink group={group} of={source}>
                    {title}
                  </ObjectLink>
                ),
              },
              { title: "Health", cell: ({ health }) => <HealthMark of={health} /> },
              { title: "Since", class: "optional", cell: ({ since }) => <Time at={since} /> },
              { title: "Affects", class: "fill", cell: (upstream) => plural(upstream.affected_data_planes, "data plane") },
            ]}
          />
        </Panel>
      )}
      <Panel title="Nodes that are down">
        <Loaded query={query}>
          {({ down, down_total = 0, reporting = 0, unknown = 0, checked_upstreams, unchecked_upstreams }) => (
            <>
              <p class="toolbar muted">
                {unknown > 0
                  ? `Of ${plural(reporting + unknown, "data plane")}, ${number(unknown)} sent no report or an incomplete one,`
                  : `Reported by ${plural(reporting, "data plane")},`}{" "}
                for {plural(checked_upstreams, "upstream")} with health checks.
                {unchecked_upstreams &&
                  ` Not checked, and listed only while connections fail: ${plural(unchecked_upstreams, "upstream")}.`}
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
                      cell: ({ source, cluster }) => (source ? <ObjectLink group={group} of={source} /> : cluster),
                    },
                    { title: "Node", cell: (node) => <code>{node.address}</code> },
                    {
                      title: "Reason",
                      cell: (node) => (
                        <Status tone="bad">
                          {node.reasons?.map((r) => enumWord(r, "DOWN_REASON_").replace("-", " ")).join(", ")}
                          {node.probe_errors?.length ? `: ${node.probe_errors.join("; ")}` : ""}
                        </Status>
                      ),
                    },
                    { title: "Since", class: "optional", cell: (node) => <Time at={node.since} /> },
                    {
                      title: "Seen from",
                      class: "text fill line",
                      cell: (node) => `${plural(node.data_planes, "data plane")}: ${node.data_plane_ids?.join(", ")}`,
                    },
                  ]}
                />
              ) : (
                <Empty title="No node is reported down">
                  To find failing nodes before requests do, give each upstream a health check in its field checks.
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
