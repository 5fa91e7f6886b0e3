// The traffic of the cohort beside that of the rest, over time. An interval without requests is a gap, never a zero.
import type { RolloutPoint, RouteTraffic } from "../api/types";
import { duration, plural } from "../format";
import { Chart } from "../ui/Chart";
import { Empty } from "../ui/Page";

const sides = ["cohort", "rest"] as const;

/** The upper bounds of RouteTraffic.latency in milliseconds. The last bucket has none, and is drawn at twice the one before. */
const bounds = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 20_000];

interface Measure {
  title: string;
  /** Returns the value for some intervals together; undefined without requests. */
  of: (traffic: RouteTraffic[]) => number | undefined;
  /** The possible tops of the axis. */
  tops: number[];
  text: (value: number) => string;
}

const sum = (values: (string | undefined)[]) => values.reduce((total, value) => total + Number(value ?? 0), 0);
const requests = (traffic: RouteTraffic[]) => sum(traffic.map((t) => t.requests));

const share = (title: string, field: "errors" | "denied"): Measure => ({
  title,
  of: (traffic) => (requests(traffic) ? Math.min(100, (100 * sum(traffic.map((t) => t[field]))) / requests(traffic)) : undefined),
  tops: [2, 10, 20, 50, 100],
  text: (value) => `${Number(value.toFixed(1))} %`,
});

function percentile90(traffic: RouteTraffic[]) {
  const counts = bounds.map((_, bucket) => sum(traffic.map((t) => t.latency?.[bucket])));
  let left = 0.9 * counts.reduce((a, b) => a + b);
  if (!left) return undefined;
  return bounds.find((_, bucket) => {
    left -= counts[bucket] ?? 0;
    return left <= 0;
  });
}

const measures: Measure[] = [
  share("Failed requests", "errors"),
  share("Denied requests", "denied"),
  { title: "Latency, 90th percentile", of: percentile90, tops: [10, 50, 100, 500, 1000, 5000, 20_000], text: duration },
];

export function Charts({ points }: { points: RolloutPoint[] }) {
  const totals = sides.map((side) => requests(points.map((point) => point[side] ?? {})));
  if (!totals.some(Boolean))
    return <Empty title="No requests were reported">Counts arrive a few seconds after the requests.</Empty>;
  return (
    <div class="compare">
      {measures.map((measure) => (
        <Sides key={measure.title} points={points} measure={measure} />
      ))}
      <p class="inline legend chart">
        {sides.map((side, index) => (
          <span key={side} class="inline">
            <svg width={28} height={8} aria-hidden="true">
              <path class={`line ${side}`} d="M0 4H28" />
            </svg>
            {side}, {plural(totals[index], "request")}
          </span>
        ))}
      </p>
    </div>
  );
}

function Sides({ points, measure: { of, ...measure } }: { points: RolloutPoint[]; measure: Measure }) {
  const series = sides.map((name) => {
    const traffic = points.map((point) => point[name] ?? {});
    return { name, values: traffic.map((t) => of([t])), overall: of(traffic) };
  });
  const summary = series.map(
    ({ name, overall }) => `${name} ${overall === undefined ? "without requests" : measure.text(overall)}`,
  );
  return <Chart {...measure} summary={summary.join(", ")} times={points.map(({ at = "" }) => Date.parse(at))} series={series} />;
}
