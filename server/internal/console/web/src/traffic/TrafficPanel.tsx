// The requests, errors and latency of a group, a service or a route in the last minutes.
import type { ComponentChildren } from "preact";
import type { Result } from "../api/hooks";
import type { ResourceKey } from "../api/types";
import { clockTime, duration, number, plural } from "../format";
import { kindOf } from "../objects";
import { groupUrl } from "../router";
import { Chart } from "../ui/Chart";
import { Loaded, Panel } from "../ui/Page";
import { Status } from "../ui/Status";
import { Errors } from "./Errors";
import { type Figures, latency, percent, rate, shareOf, type Traffic, useTraffic } from "./figures";

/** The traffic of a service or route, for its page. */
export function TrafficPanel({ group, of }: { group: string; of: ResourceKey }) {
  const query = useTraffic(group, { [kindOf(of)]: of.id, limit: 1 });
  return <Overview query={query} actions={<a href={groupUrl(group, "/traffic")}>All traffic</a>} />;
}

export function Overview({ query, actions }: { query: Result<Traffic>; actions?: ComponentChildren }) {
  return (
    <Panel title="Traffic" actions={actions}>
      <Loaded query={query}>{(traffic) => <Totals traffic={traffic} />}</Loaded>
    </Panel>
  );
}

/** Reports whether any data plane counted. Otherwise a zero would be false. */
export const known = ({ points, partial }: Traffic) =>
  !!points && (!partial || points.some((point) => point.covered_data_planes || point.figures?.requests));

const coverage = (traffic: Traffic) =>
  `${number(traffic.covered_data_planes)} of ${plural(traffic.connected_data_planes, "connected data plane")}`;

function Totals({ traffic }: { traffic: Traffic }) {
  const { total = {}, points, since = "", until = "", counting_since = "", sample = 1 } = traffic;
  if (!points) {
    return (
      <p class="traffic-note muted" role="status">
        Starting to count. Data planes count requests only while somebody watches, so the first figures take up to 20 seconds.
      </p>
    );
  }
  if (!known(traffic)) {
    return (
      <p class="traffic-note muted">
        The traffic is unknown: it is counted on {coverage(traffic)}. Proxyless gRPC clients cannot count.
      </p>
    );
  }
  const seconds = Math.round((Date.parse(until) - Date.parse(since)) / 1000);
  const chart = (title: string, summary: string, name: string, of: (figures: Figures) => number | undefined) => ({
    title,
    summary,
    height: 110,
    times: points.map(({ at = "" }) => Date.parse(at)),
    series: [
      {
        name,
        values: points.map(({ figures = {}, partial, covered_data_planes }) =>
          partial && !covered_data_planes && !figures.requests ? undefined : of(figures),
        ),
      },
    ],
  });
  const errors = shareOf(total, "errors");
  return (
    <>
      <div class="traffic">
        <Measure value={rate(total.requests_per_second)} detail={plural(Number(total.requests ?? 0), "request")}>
          <Chart
            {...chart("Requests per second", rate(total.requests_per_second), "rate", (f) => Number(f.requests_per_second ?? 0))}
            tops={[1, 10, 100, 1000, 10_000, 100_000].flatMap((n) => [n, 2 * n, 5 * n])}
            text={rate}
          />
        </Measure>
        <Measure value={percent(errors)} detail={errors !== undefined && `4xx ${percent(shareOf(total, "client_errors"))}`}>
          <Chart
            {...chart("Errors", percent(errors), total.errors ? "failing" : "errors", (f) => shareOf(f, "errors"))}
            tops={[2, 10, 20, 50, 100]}
            text={percent}
          />
        </Measure>
        <Measure
          value={latency(total.p90_ms)}
          detail={total.requests && `p50 ${latency(total.p50_ms)}, p99 ${latency(total.p99_ms)}`}
        >
          <Chart
            {...chart("Latency, 90th percentile", latency(total.p90_ms), "latency", (f) => Number(f.p90_ms) || undefined)}
            tops={[10, 50, 100, 500, 1000, 5000, 10_000]}
            text={duration}
          />
        </Measure>
      </div>
      <Errors of={total} />
      <div class="traffic-note muted">
        <p>
          The last {seconds < 120 ? `${seconds} s` : `${Number((seconds / 60).toFixed(1))} min`}. Counting since{" "}
          <time dateTime={counting_since}>{clockTime(counting_since)}</time>, on {coverage(traffic)}.
          {traffic.unrouted_requests && ` ${plural(Number(traffic.unrouted_requests), "request")} matched no route.`}
        </p>
        {traffic.partial && (
          <Caveat>
            {sample > 1
              ? `Not totals: these are the figures of a sample, one in ${sample} data planes.`
              : "Not totals: some data planes did not count, or not all the time."}
          </Caveat>
        )}
        {total.shared_requests && <Caveat>{sharedNames}</Caveat>}
        {traffic.omitted_requests && (
          <Caveat>
            Too many routes are busy: the figures of services and routes lack up to{" "}
            {plural(Number(traffic.omitted_requests), "request")}.
          </Caveat>
        )}
      </div>
    </>
  );
}

export const sharedNames = "Includes the requests of others with the same service and route names.";

const Caveat = ({ children }: { children: ComponentChildren }) => (
  <p>
    <Status tone="warn">{children}</Status>
  </p>
);

function Measure({ value, detail, children }: { value: string; detail: ComponentChildren; children: ComponentChildren }) {
  return (
    <div class="measure">
      {children}
      <p>
        <strong>{value}</strong> <span class="muted">{detail}</span>
      </p>
    </div>
  );
}
