import type { Relay } from "../api/types";
import { duration } from "../format";
import { Status } from "../ui/Status";

export interface MergedRelay {
  id: string;
  connected: boolean;
  upstream?: string;
  dataPlanes: number;
  lagMs: number;
}

/** Returns the milliseconds of a duration of the API, such as `1.5s`. */
export const milliseconds = (value = "0s") => Number.parseFloat(value) * 1000;

/** Merges the entries that the API lists for each group of a relay. The worst relays come first. */
export function mergeRelays(relays: Relay[] = []): MergedRelay[] {
  const merged = new Map<string, MergedRelay>();
  for (const { id = "", connected = false, relay, server, data_planes = 0, lag } of relays) {
    const known = merged.get(id);
    merged.set(id, {
      id,
      connected: connected || Boolean(known?.connected),
      upstream: relay ?? server,
      dataPlanes: (known?.dataPlanes ?? 0) + data_planes,
      lagMs: Math.max(known?.lagMs ?? 0, milliseconds(lag)),
    });
  }
  const rank = ({ connected, lagMs }: MergedRelay) => (connected ? (lagMs > 0 ? 1 : 2) : 0);
  return [...merged.values()].sort((a, b) => rank(a) - rank(b) || a.id.localeCompare(b.id, "en", { numeric: true }));
}

export function RelayStatus({ of: relay }: { of: MergedRelay }) {
  if (!relay.connected) return <Status tone="off">offline</Status>;
  return relay.lagMs > 0 ? <Status tone="warn">{duration(relay.lagMs)} behind</Status> : <Status tone="ok">connected</Status>;
}
