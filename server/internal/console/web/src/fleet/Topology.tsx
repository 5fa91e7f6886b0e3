import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { summaries } from "../api/live";
import type { Block, DataPlanes } from "../api/types";
import { command, number, plural } from "../format";
import { pageUrl, param } from "../router";
import { GroupSelect } from "../ui/Filters";
import { Command, Empty, Header, Loaded, Panel } from "../ui/Page";
import { Status, states } from "../ui/Status";
import { fleetVersion } from "./DataPlanes";
import { type MergedRelay, mergeRelays, RelayStatus } from "./relays";
import { Spread } from "./Spread";
import { type Tile, Tiles } from "./Tiles";

/** A relay or a server, with the data planes that are connected to it. */
interface Site {
  name: string;
  isRelay: boolean;
  relay?: MergedRelay;
  tiles: Tile[];
}

function sitesOf({ blocks = [], relays }: DataPlanes): Site[] {
  const sites = new Map<string, Site>(
    mergeRelays(relays).map((relay) => [`relay ${relay.id}`, { name: relay.id, isRelay: true, relay, tiles: [] }]),
  );
  for (const { group = "", relay, server = "", ids = [], states: digits = "" } of blocks) {
    const key = relay ? `relay ${relay}` : `server ${server}`;
    const site = sites.get(key) ?? { name: relay ?? server, isRelay: Boolean(relay), tiles: [] };
    sites.set(key, site);
    for (const [index, id] of ids.entries()) site.tiles.push({ group, id, digit: digits.charAt(index) });
  }
  return [...sites.values()].sort(
    (a, b) => Number(a.isRelay) - Number(b.isRelay) || a.name.localeCompare(b.name, "en", { numeric: true }),
  );
}

/** Returns the most recently changed group that has data planes. */
function lastChanged(blocks: Block[]): string | undefined {
  const changedAt = (group = "") => Date.parse(summaries.value?.get(group)?.group?.changed_at ?? "") || 0;
  return blocks.map((block) => block.group).sort((a, b) => changedAt(b) - changedAt(a))[0];
}

export function Topology() {
  const group = param("group");
  const query = useQuery([group], () => api.dataPlanes(group, { compact: true }), { refresh: fleetVersion(group) });
  return (
    <>
      <Header title="Topology">
        <GroupSelect />
      </Header>
      <Loaded query={query}>{(list) => <Content group={group} list={list} />}</Loaded>
      <Command text={command(group ? "dp status" : "dp status -A", ["-g", group])} />
    </>
  );
}

function Content({ group, list }: { group?: string; list: DataPlanes }) {
  const sites = sitesOf(list);
  const { blocks = [] } = list;
  const total = sites.reduce((sum, site) => sum + site.tiles.length, 0);
  const charted = group ?? lastChanged(blocks);
  if (sites.length === 0)
    return <Empty title="No data planes yet">Open a group's Data planes tab, and choose Add a data plane.</Empty>;
  const legend = states.toReversed().map(({ name, word, tone }) => (
    <Status key={name} tone={tone}>
      {word}
    </Status>
  ));
  return (
    <>
      <Panel title={plural(total, "data plane")} actions={legend}>
        <div class="sites">
          {sites.map((site) => (
            <SiteBlock
              key={`${site.isRelay} ${site.name}`}
              group={group}
              site={site}
              cell={total <= 600 ? 18 : total <= 3000 ? 10 : 6}
            />
          ))}
        </div>
      </Panel>
      {charted && <Spread group={charted} blocks={blocks.filter((block) => block.group === charted)} />}
    </>
  );
}

function SiteBlock({ group, site: { name, isRelay, relay, tiles }, cell }: { group?: string; site: Site; cell: number }) {
  const counts = states
    .map((state) => ({ ...state, count: tiles.filter((tile) => tile.digit === state.digit).length }))
    .filter((s) => s.count);
  const table = pageUrl("data-planes", { group, relay: isRelay ? name : "" });
  return (
    <section class="site" aria-label={`${isRelay ? "Relay" : "Server"} ${name}`}>
      <div class="inline">
        <a class="name" href={table}>
          {name}
        </a>
        <span class="muted">{isRelay ? `relay${relay?.upstream ? ` of ${relay.upstream}` : ""}` : "server"}</span>
        {relay && (!relay.connected || relay.lagMs > 0) && <RelayStatus of={relay} />}
      </div>
      <div class="inline">
        {counts.length === 0 && <span class="muted">No data planes</span>}
        {counts.map(({ word, tone, count }) => (
          <Status key={word} tone={tone}>
            {number(count)}
            <span class="visually-hidden"> {word}</span>
          </Status>
        ))}
      </div>
      <Tiles tiles={tiles} cell={cell} />
    </section>
  );
}
