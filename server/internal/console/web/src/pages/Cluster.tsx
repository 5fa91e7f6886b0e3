// The overview's servers, relays and findings. They are not in the watch, so they are polled.
import type { ComponentChildren } from "preact";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { Peer } from "../api/types";
import { mergeRelays, RelayStatus } from "../fleet/relays";
import { every, number } from "../format";
import { pageUrl } from "../router";
import { Loaded, Panel } from "../ui/Page";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";
import { Findings } from "./Findings";
import { Costs, Expirations, Safeguards } from "./OnCall";

export function Stat({
  title,
  value,
  of,
  children,
}: {
  title: string;
  value?: string;
  of?: number;
  children?: ComponentChildren;
}) {
  return (
    <section class="stat" aria-label={title}>
      <span class="label">{title}</span>
      <strong>
        {value ?? "–"}
        {of ? <span class="muted"> / {number(of)}</span> : null}
      </strong>
      <div class="inline">{children}</div>
    </section>
  );
}

export function useCluster() {
  const peers = useQuery([], async () => (await api.peers()).peers ?? [], { refresh: every(10) });
  const relays = useQuery([], async () => mergeRelays((await api.dataPlanes(undefined, { facets: true, page_size: 1 })).relays), {
    refresh: every(15),
  });
  const diagnosis = useQuery([], api.diagnose, { refresh: every(30) });
  // A figure that could not be refreshed is unknown.
  const servers = peers.error ? undefined : peers.data;
  const merged = relays.error ? undefined : relays.data;
  const leader = servers?.find((peer) => peer.leader);
  const lostRelays = merged?.filter((relay) => !relay.connected).length ?? 0;
  const stats = (
    <>
      <Stat title="Servers ready" value={servers && number(servers.filter((peer) => peer.ready).length)} of={servers?.length}>
        {leader ? <span class="muted">Leader: {leader.id}</span> : servers && <Status tone="bad">No leader</Status>}
      </Stat>
      <Stat title="Relays connected" value={merged && number(merged.length - lostRelays)} of={merged?.length}>
        {lostRelays > 0 && <Status tone="off">{number(lostRelays)} offline</Status>}
        {lostRelays === 0 && merged && <span class="muted">{merged.length ? "None offline" : "None in use"}</span>}
      </Stat>
    </>
  );
  return { peers, relays, diagnosis, stats };
}

const mostRelays = 10;

export function ClusterPanels({ cluster: { peers, relays, diagnosis } }: { cluster: ReturnType<typeof useCluster> }) {
  // What could not be refreshed is unknown.
  const report = diagnosis.error ? undefined : diagnosis.data;
  return (
    <div class="columns">
      <div class="stack">
        <Panel title="Doctor">
          <Loaded query={diagnosis}>{(data) => <Findings diagnosis={data} />}</Loaded>
        </Panel>
        <Expirations of={report?.expirations} />
      </div>
      <div class="stack">
        <Panel title="Servers">
          <Loaded query={peers}>
            {(rows) => (
              <Table
                label="Servers"
                rows={rows}
                id={(peer) => peer.id ?? ""}
                columns={[
                  { title: "Server", cell: (peer) => peer.id },
                  { title: "State", cell: (peer) => <PeerStatus of={peer} /> },
                  { title: "Role", cell: (peer) => (peer.voter ? peer.role : "non-voter") },
                  { title: "Version", class: "optional fill", cell: (peer) => peer.version },
                ]}
              />
            )}
          </Loaded>
        </Panel>
        {relays.data?.length !== 0 && (
          <Panel title="Relays" actions={<a href={pageUrl("topology")}>Topology</a>}>
            <Loaded query={relays}>
              {(rows) => (
                <>
                  <Table
                    label="Relays"
                    rows={rows.slice(0, mostRelays)}
                    id={(relay) => relay.id}
                    columns={[
                      {
                        title: "Relay",
                        cell: ({ id }) => <a href={pageUrl("data-planes", { relay: id })}>{id}</a>,
                      },
                      { title: "State", cell: (relay) => <RelayStatus of={relay} /> },
                      { title: "Data planes", cell: (relay) => number(relay.dataPlanes) },
                      { title: "Connected to", class: "optional fill", cell: (relay) => relay.upstream },
                    ]}
                  />
                  {rows.length > mostRelays && <p class="pager muted">and {number(rows.length - mostRelays)} more</p>}
                </>
              )}
            </Loaded>
          </Panel>
        )}
        <Safeguards of={report?.findings} />
        <Costs of={report?.costs} />
      </div>
    </div>
  );
}

function PeerStatus({ of: peer }: { of: Peer }) {
  if (!peer.reachable) return <Status tone="bad">unreachable</Status>;
  if (peer.disk_full) return <Status tone="bad">disk full</Status>;
  return peer.ready ? <Status tone="ok">ready</Status> : <Status tone="warn">{peer.not_ready_reason || "not ready"}</Status>;
}
