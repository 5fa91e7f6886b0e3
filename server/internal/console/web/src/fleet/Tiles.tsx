// One tile for each data plane. All tiles of a state are one SVG path, so 10,000 cost a few elements.
import { useMemo, useState } from "preact/hooks";
import { dataPlaneUrl, navigate } from "../router";
import { shape, states } from "../ui/Status";

export interface Tile {
  group: string;
  id: string;
  /** The state; see `states`. */
  digit: string;
}

const minWidth = 216;

/** The tiles are a shortcut for the pointer. The counts and the link above them serve the keyboard and screen readers. */
export function Tiles({ tiles, cell }: { tiles: Tile[]; cell: number }) {
  const [hovered, setHovered] = useState<Tile>();
  const columns = Math.max(Math.floor(minWidth / cell), Math.ceil(Math.sqrt(2 * tiles.length)));
  const [width, height] = [columns * cell, Math.ceil(tiles.length / columns) * cell];
  const digits = tiles.map((tile) => tile.digit).join("");
  const paths = useMemo(
    () =>
      states.map(({ digit, tone }) => {
        // Synced tiles are smaller, so that a single problem stands out.
        const size = tone === "ok" ? cell / 2 : Math.round(cell * 0.8);
        const at = (place: number) => place * cell + (cell - size) / 2;
        const shapes = Array.from(digits, (d, index) =>
          d === digit ? shape(tone, at(index % columns), at(Math.floor(index / columns)), size) : "",
        );
        return <path key={tone} class={tone} d={shapes.join("")} />;
      }),
    [digits, cell, columns],
  );

  function tileAt(event: MouseEvent): Tile | undefined {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    const place = (pixels: number) => Math.floor((pixels * columns) / box.width);
    return tiles[place(event.clientY - box.top) * columns + place(event.clientX - box.left)];
  }
  function open(event: MouseEvent) {
    const tile = tileAt(event);
    if (tile) navigate(dataPlaneUrl(tile.group, tile.id));
  }

  return (
    <div class="tiles" aria-hidden="true">
      <svg
        viewBox={`0 0 ${width} ${height}`}
        width={width}
        aria-hidden="true"
        onClick={open}
        onPointerMove={(e) => setHovered(tileAt(e))}
        onPointerLeave={() => setHovered(undefined)}
      >
        {paths}
      </svg>
      {hovered && (
        <span class="tooltip">
          {hovered.id} · {hovered.group} · {states.find((state) => state.digit === hovered.digit)?.word}
        </span>
      )}
    </div>
  );
}
