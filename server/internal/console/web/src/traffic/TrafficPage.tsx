// A group's traffic, with its busiest services and routes.
import type { ResourceKey } from "../api/types";
import { command, number } from "../format";
import { labelOf } from "../objects";
import { objectUrl, param } from "../router";
import { Facet } from "../ui/Filters";
import { Command, Panel } from "../ui/Page";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";
import { mainError } from "./Errors";
import { latency, percent, type Row, rate, shareOf, useTraffic } from "./figures";
import { known, Overview, sharedNames } from "./TrafficPanel";

export function TrafficPage({ group }: { group: string }) {
  const sort = ["errors", "latency"].find((order) => order === param("sort"));
  const query = useTraffic(group, {}, { sort: sort && `TRAFFIC_ORDER_${sort.toUpperCase()}` });
  const traffic = query.data && known(query.data) ? query.data : {};
  return (
    <>
      <Overview query={query} />
      {traffic.routes && (
        <nav class="traffic-order" aria-label="Order">
          <Facet name="sort">Most requests</Facet>
          <Facet name="sort" value="errors">
            Most errors
          </Facet>
          <Facet name="sort" value="latency">
            Slowest
          </Facet>
        </nav>
      )}
      <Rows group={group} kind="Service" rows={traffic.services} total={traffic.services_total} />
      <Rows group={group} kind="Route" rows={traffic.routes} total={traffic.routes_total} />
      <Command text={command("top", ["-g", group], ["--sort", sort])} />
    </>
  );
}

function Rows({ group, kind, rows, total }: { group: string; kind: string; rows?: Row[]; total?: number }) {
  if (!rows) return null;
  const link = (key?: ResourceKey) => key && <a href={objectUrl(group, key)}>{labelOf(key)}</a>;
  const shown = rows.length < (total ?? 0) && `${number(rows.length)} of ${number(total)} with requests`;
  return (
    <Panel title={`${kind}s`} actions={<span class="muted">{shown}</span>}>
      <Table
        steady
        label={`Traffic of ${kind.toLowerCase()}s`}
        rows={rows}
        id={({ key }) => key?.id ?? ""}
        columns={[
          {
            title: kind,
            class: "text traffic-name",
            cell: ({ key, service, figures }) => (
              <>
                {link(key)}
                {figures?.shared_requests && " *"} {service && <span class="muted">in {link(service)}</span>}
              </>
            ),
          },
          { title: "Req/s", class: "figure", cell: ({ figures }) => rate(figures?.requests_per_second) },
          { title: "Requests", class: "figure optional", cell: ({ figures }) => number(Number(figures?.requests)) },
          {
            title: "Errors",
            class: "figure",
            cell: ({ figures }) =>
              figures?.errors ? <Status tone="bad">{percent(shareOf(figures, "errors"))}</Status> : percent(0),
          },
          rows.some(({ figures }) => figures?.errors) && {
            title: "Main error",
            class: "optional",
            cell: ({ figures }) => mainError(figures),
          },
          { title: "4xx", class: "figure optional", cell: ({ figures }) => percent(shareOf(figures, "client_errors")) },
          { title: "p50", class: "figure optional", cell: ({ figures }) => latency(figures?.p50_ms) },
          { title: "p90", class: "figure", cell: ({ figures }) => latency(figures?.p90_ms) },
          { title: "p99", class: "figure optional", cell: ({ figures }) => latency(figures?.p99_ms) },
        ]}
      />
      {rows.some(({ figures }) => figures?.shared_requests) && <p class="traffic-note muted">* {sharedNames}</p>}
    </Panel>
  );
}
