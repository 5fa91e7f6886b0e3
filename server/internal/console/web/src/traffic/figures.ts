// The call that watches a group's traffic, and its figures as text.
import { useQuery } from "../api/hooks";
import { path, type Query, request } from "../api/http";
import type { Api } from "../api/types";
import { duration, every } from "../format";
import type * as top from "../gen/muster/v1/top_pb";

export type Traffic = Api<top.GetTrafficResponseJson>;
export type Figures = Api<top.TrafficFiguresJson>;
export type Row = Api<top.TrafficRowJson>;

/** Polls a group's traffic. Each call renews the watch, so counting ends soon after the page is hidden or left. */
export const useTraffic = (group: string, of: Query, order: Query = {}) =>
  useQuery([group, of], () => request<Traffic>("GET", path`api/v1/groups/${group}/traffic`, { query: { ...of, ...order } }), {
    refresh: [every(5), order],
  });

const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });
export const rate = (perSecond: number | string = 0) => digits.format(Number(Number(perSecond).toFixed(2)));

/** Returns a class of requests in percent; undefined without requests. */
export const shareOf = (figures: Figures | undefined, field: "errors" | "client_errors") =>
  figures?.requests ? (100 * Number(figures[field] ?? 0)) / Number(figures.requests) : undefined;

/** Never rounds a few to none. */
export const percent = (share?: number) =>
  share === undefined ? "–" : share > 0 && share < 0.1 ? "< 0.1 %" : `${Number(share.toFixed(1))} %`;

/** Shows a percentile no more exactly than the histogram knows it. */
export function latency(value?: number | string): string {
  const ms = Number(value ?? 0);
  return !ms ? "–" : ms <= 5 ? "< 5 ms" : ms >= 10_000 ? "> 10 s" : duration(ms);
}
