// How a group's current revision spread: the share of its data planes that had acknowledged it, over time.
import type { Block } from "../api/types";
import { duration, number, rev } from "../format";
import { summaryOf } from "../group/state";
import { Empty, Facts, Panel } from "../ui/Page";
import { useWidth } from "../ui/useWidth";

const [synced, stale, refusing] = ["1", "2", "3"];

/** Returns the times of the acknowledgements in ascending order, and how many data planes have none. */
function spreadOf(blocks: Block[]) {
  const times: number[] = [];
  let [waiting, untimed] = [0, 0];
  for (const { states = "", acked_after_ms = [] } of blocks) {
    for (const [index, state] of [...states].entries()) {
      const ms = acked_after_ms[index] ?? -1;
      if (state === stale || state === refusing) waiting++;
      else if (state === synced && ms >= 0) times.push(ms);
      else if (state === synced) untimed++;
    }
  }
  return { times: times.sort((a, b) => a - b), waiting, untimed };
}

export function Spread({ group, blocks }: { group: string; blocks: Block[] }) {
  const { times, waiting, untimed } = spreadOf(blocks);
  const total = times.length + waiting;
  const reached = (share: number) => {
    const ms = times[Math.ceil(share * total) - 1];
    return ms === undefined ? "not yet" : `within ${duration(ms)}`;
  };
  return (
    <Panel title={`How ${rev(summaryOf(group)?.group?.revision)} of ${group} spread`}>
      {times.length === 0 ? (
        <Empty title="No acknowledgement was timed">Publish a change while data planes are connected to see it spread.</Empty>
      ) : (
        <div class="spread">
          <Chart times={times} total={total} />
          <Facts
            of={{
              Synced: `${number(times.length)} of ${number(total)}`,
              "50 %": reached(0.5),
              "90 %": reached(0.9),
              All: reached(1),
              "Not timed": untimed > 0 && `${number(untimed)}, which connected later`,
            }}
          />
        </div>
      )}
    </Panel>
  );
}

/** Returns a step of 1, 2 or 5 times a power of ten that divides the range into at most five parts. */
function tickStep(range: number): number {
  const power = 10 ** Math.floor(Math.log10(range / 5));
  return Math.max(1, power * ([1, 2, 5].find((factor) => 5 * factor * power >= range) ?? 10));
}

const [height, left, right, top, bottom] = [200, 48, 28, 10, 24];

function Chart({ times, total }: { times: number[]; total: number }) {
  const [box, width] = useWidth();
  const last = Math.max(1, times.at(-1) ?? 0);
  const step = tickStep(last);
  const ticks = Array.from({ length: Math.floor(last / step) + 2 }, (_, index) => index * step);
  const x = (ms: number) => Math.round(left + ((width - left - right) * ms) / (ticks.at(-1) ?? 1));
  const y = (share: number) => height - bottom - (height - top - bottom) * share;
  // One step for each pixel: the map keeps the last share at each.
  const steps = new Map(times.map((ms, index) => [x(ms), y((index + 1) / total)]));
  const line = `M${left} ${y(0)}${Array.from(steps, ([px, py]) => `H${px}V${py}`).join("")}H${width - right}`;
  return (
    <div ref={box} class="chart">
      <svg
        width={width}
        height={height}
        role="img"
        aria-label={`${times.length} of ${total} data planes acknowledged within ${duration(last)}`}
      >
        {[0, 0.25, 0.5, 0.75, 1].map((share) => (
          <g key={share}>
            <path class="grid" d={`M${left} ${y(share)}H${width - right}`} />
            <text x={left - 8} y={y(share) + 4} text-anchor="end">
              {share * 100} %
            </text>
          </g>
        ))}
        {ticks.map((ms) => (
          <text key={ms} x={x(ms)} y={height - 4} text-anchor="middle">
            {duration(ms)}
          </text>
        ))}
        <path class="area" d={`${line}V${y(0)}z`} />
        <path class="line" d={line} />
      </svg>
    </div>
  );
}
