// A line chart over time. A missing value is a gap, never a zero.
import { clockTime } from "../format";
import { useWidth } from "./useWidth";

interface Props {
  title: string;
  /** Says in words what the lines show. */
  summary: string;
  times: number[];
  /** The name of a series is its CSS class. */
  series: { name: string; values: (number | undefined)[] }[];
  /** The possible tops of the axis. */
  tops: number[];
  text: (value: number) => string;
  height?: number;
}

const [left, right, top, bottom] = [56, 12, 10, 24];

export function Chart({ title, summary, times, series, tops, text, height = 150 }: Props) {
  const [box, width] = useWidth();
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  const highest = Math.max(...series.flatMap(({ values }) => values.map((value) => value ?? 0)));
  const max = tops.find((candidate) => candidate >= highest) ?? highest;
  const x = (time = 0) => Math.round(left + ((width - left - right) * (time - first)) / Math.max(1, last - first));
  const y = (value: number) => height - bottom - ((height - top - bottom) * value) / max;
  const path = (values: (number | undefined)[], command: (index: number) => string, suffix = "") =>
    values
      .map((value, index) => (value === undefined ? "" : `${command(index)}${x(times[index])} ${y(value)}${suffix}`))
      .join("");
  return (
    <div ref={box} class="chart">
      <h3>{title}</h3>
      <svg width={width} height={height} role="img" aria-label={`${title}: ${summary}`}>
        {[0, max / 2, max].map((value) => (
          <g key={value}>
            <path class="grid" d={`M${left} ${y(value)}H${width - right}`} />
            <text x={left - 8} y={y(value) + 4} text-anchor="end">
              {text(value)}
            </text>
          </g>
        ))}
        <text x={left} y={height - 4}>
          {clockTime(first)}
        </text>
        {last > first && (
          <text x={width - right} y={height - 4} text-anchor="end">
            {clockTime(last)}
          </text>
        )}
        {series.map(({ name, values }) => (
          <g key={name}>
            <path class={`line ${name}`} d={path(values, (index) => (values[index - 1] === undefined ? "M" : "L"))} />
            <path class={`line dots ${name}`} d={path(values, () => "M", "h0")} />
          </g>
        ))}
      </svg>
    </div>
  );
}
