import * as api from "../api/calls";
import { useCan, useQuery } from "../api/hooks";
import { changes, summaries } from "../api/live";
import type { DataPlane } from "../api/types";
import { command, duration, every, number, plural, rev } from "../format";
import { useSides } from "../rollout/marks";
import { dataPlaneUrl, groupUrl, param } from "../router";
import { Facet, GroupSelect, Search, Select } from "../ui/Filters";
import { Banner, Command, Empty, Loaded, Panel, Tags, Time } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { DataPlaneStatus, Status, states } from "../ui/Status";
import { pageSize, Table } from "../ui/Table";
import { RefusalBanners, RefusedObject } from "./Refusals";
import { milliseconds } from "./relays";

/** Returns a value that changes when the data planes of a group, or of any, may have changed. */
export const fleetVersion = (group?: string) => [group ? summaries.value?.get(group) : changes.value, every(15)];

const options = (counts: Record<string, number> = {}, empty: string) =>
  Object.entries(counts).map(([value, count]): [string, string] => [value, `${value || empty} (${number(count)})`]);

export function DataPlanes({ group, chooseGroup }: { group?: string; chooseGroup?: boolean }) {
  const filters = { states: param("state"), relay: param("relay"), version: param("version"), search: param("q") };
  const query = { ...filters, facets: true, worst_first: true, page_size: pageSize, page_token: param("page") };
  const list = useQuery([group, query], () => api.dataPlanes(group, query), { refresh: fleetVersion(group), keep: true });
  const { facets = {}, turned_away: rejected = [] } = list.data ?? {};
  const counts = facets.states ?? {};
  const mayAdd = useCan("write", "join-token", group);
  const filtered = Object.values(filters).some((value) => value !== undefined);
  return (
    <>
      <RefusalBanners of={facets.refusals} nameGroup={!group} />
      {rejected.length > 0 && (
        <Banner tone="warn">
          {plural(rejected.length, "client")} cannot connect:
          {rejected.slice(0, 5).map(({ id, address, reason }) => (
            <div key={`${id} ${address} ${reason}`}>
              {id || "A client"} at {address}: <code>{reason}</code>
            </div>
          ))}
        </Banner>
      )}
      <Panel>
        <div class="toolbar">
          <Search label="Search data planes" />
          {chooseGroup && <GroupSelect />}
          <Select label="Relay" name="relay" options={options(facets.relays, "No relay")} />
          <Select label="Version" name="version" options={options(facets.versions, "Unknown")} />
          {group && mayAdd && (
            <div class="actions">
              <a class="button primary" href={groupUrl(group, "/add-data-plane")}>
                Add a data plane
              </a>
            </div>
          )}
        </div>
        <nav class="toolbar facets" aria-label="States">
          <Facet name="state" count={list.data && states.reduce((total, { name }) => total + (counts[name] ?? 0), 0)}>
            All
          </Facet>
          {states.map(({ name, word, tone }) => (
            <Facet key={name} name="state" value={name} count={list.data && (counts[name] ?? 0)}>
              <Status tone={tone}>{word}</Status>
            </Facet>
          ))}
        </nav>
        <Loaded query={list}>
          {({ data_planes: rows, total, next_page_token }) =>
            rows ? (
              <>
                <DataPlaneTable rows={rows} group={group} />
                <Pager shown={rows.length} total={total} next={next_page_token} />
              </>
            ) : filtered ? (
              <Empty title="No data plane matches">Remove a filter to see more.</Empty>
            ) : (
              <Empty title="No data planes yet">
                {group && !mayAdd
                  ? "An admin of this group can add one."
                  : `${group ? "Choose" : "Select a group, and choose"} Add a data plane to get the command that starts one.`}
              </Empty>
            )
          }
        </Loaded>
      </Panel>
      <Command text={command(group ? "dp status" : "dp status -A", ["-g", group], ["--state", filters.states])} />
    </>
  );
}

function DataPlaneTable({ rows, group: only }: { rows: DataPlane[]; group?: string }) {
  const sideOf = useSides(only);
  return (
    <Table
      steady
      label="Data planes"
      rows={rows}
      id={({ group, id }) => `${group}/${id}`}
      columns={[
        {
          title: "Data plane",
          cell: ({ group, id }) => (
            <a class="name" href={dataPlaneUrl(group, id)}>
              {id}
            </a>
          ),
        },
        !only && { title: "Group", cell: ({ group }) => <a href={groupUrl(group)}>{group}</a> },
        { title: "State", cell: (plane) => <DataPlaneStatus of={plane} /> },
        { title: "Revision", cell: (plane) => rev(plane.revision) },
        sideOf !== undefined && { title: "Side", cell: sideOf },
        rows.some((plane) => plane.labels) && { title: "Labels", class: "optional text", cell: (plane) => <Labels of={plane} /> },
        { title: "Version", class: "optional", cell: (plane) => plane.user_agent },
        { title: "Via", class: "optional", cell: ({ hops = [], agent, server }) => hops.at(agent ? -2 : -1)?.relay ?? server },
        { title: "Detail", class: "fill line", cell: (plane) => <Detail of={plane} /> },
      ]}
    />
  );
}

export const Labels = ({ of: { labels = {} } }: { of: DataPlane }) => (
  <Tags of={Object.entries(labels).map((label) => label.join("="))} />
);

function Detail({ of: plane }: { of: DataPlane }) {
  const [refusal] = plane.refusals ?? [];
  if (plane.state === "DATA_PLANE_STATE_OFFLINE") {
    return (
      <span class="muted">
        Last seen <Time at={plane.last_seen} />
      </span>
    );
  }
  if (refusal) return <RefusedObject group={plane.group} refusal={refusal} />;
  const lag = milliseconds(plane.lag);
  const note = lag ? `${duration(lag)} behind ${rev(plane.group_revision)}` : plane.warnings?.[0];
  return note ? <span class="muted">{note}</span> : null;
}
