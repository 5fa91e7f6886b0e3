// The live status of all groups.
//
// A browser opens at most six HTTP/1.1 connections to a server, over all its tabs. So only the tab that
// holds a Web Lock watches, and it passes the updates on. When it closes, the next tab gets the lock.
import { batch, computed, effect, signal } from "@preact/signals";
import { now } from "../format";
import { send, token } from "./http";
import type { Summary, SummaryUpdate } from "./types";

/** By group id; undefined until the first update. */
export const summaries = signal<Map<string, Summary> | undefined>();
export const hasLeader = signal(true);
export const connected = signal(true);
/** When the summaries were last known to be current. */
export const asOf = signal<string | undefined>();
/** Counts the updates that changed a summary. */
export const changes = signal(0);
/** Why nothing can be changed at the moment; empty if it can. */
export const readOnly = computed(() => (hasLeader.value ? "" : "The cluster has no leader"));

/** The server sends an update at least every 15 seconds. */
const silenceMs = 40_000;
const retryMs = 2_000;

type Message = { update: SummaryUpdate } | { lost: true } | { hello: true };

/** When the last update arrived, by this browser's clock. */
let heardAt = Date.now();

function apply(message: Message) {
  if ("lost" in message) connected.value = false;
  if (!("update" in message)) return;
  const { update } = message;
  if (!update.initial && !summaries.value) return;
  heardAt = Date.now();
  batch(() => {
    connected.value = true;
    hasLeader.value = update.has_leader ?? false;
    asOf.value = update.at;
    if (!update.initial && !update.summaries && !update.removed) return;
    const next = new Map(update.initial ? [] : summaries.value);
    for (const summary of update.summaries ?? []) next.set(summary.group?.id ?? "", summary);
    for (const id of update.removed ?? []) next.delete(id);
    summaries.value = next;
    changes.value++;
  });
}

/** Reads one stream to its end, and reports whether it delivered anything. */
async function readStream(stop: AbortSignal, publish: (message: Message) => void): Promise<boolean> {
  const silence = new AbortController();
  let timer = setTimeout(() => silence.abort(), silenceMs);
  let delivered = false;
  try {
    const response = await send("GET", "api/v1/summaries/watch", { signal: AbortSignal.any([stop, silence.signal]) });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk = await reader?.read(); chunk?.value !== undefined; chunk = await reader?.read()) {
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(), silenceMs);
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop() ?? "";
      for (const { result } of lines.map((line) => JSON.parse(line))) {
        if (result) publish({ update: result });
        delivered ||= Boolean(result);
      }
    }
  } catch {
    // The next attempt shows whether the server is gone.
  }
  clearTimeout(timer);
  return delivered && !silence.signal.aborted;
}

async function watch(channel: BroadcastChannel, stop: AbortSignal) {
  const publish = (message: Message) => {
    if (stop.aborted) return;
    apply(message);
    channel.postMessage(message);
  };
  channel.onmessage = ({ data }: MessageEvent<Message>) => {
    if (!("hello" in data)) return;
    const all = summaries.value && [...summaries.value.values()];
    if (all) channel.postMessage({ update: { initial: true, summaries: all, has_leader: hasLeader.value, at: asOf.value } });
    if (!connected.value) channel.postMessage({ lost: true });
  };
  while (!stop.aborted) {
    const notBefore = Date.now() + retryMs;
    if (!(await readStream(stop, publish))) publish({ lost: true });
    await new Promise((resolve) => setTimeout(resolve, notBefore - Date.now()));
  }
}

/** Keeps the signals current for as long as there is a session. */
export function startLive() {
  // The watching tab cannot report a loss while it is frozen, and its timer stands still while the computer sleeps.
  effect(() => {
    if (now.value - heardAt > silenceMs && token.value) connected.value = false;
  });
  effect(() => {
    if (!token.value) return;
    heardAt = Date.now();
    const name = `muster-watch-${token.value}`;
    const channel = new BroadcastChannel(name);
    const stop = new AbortController();
    channel.onmessage = ({ data }) => apply(data);
    channel.postMessage({ hello: true });
    navigator.locks.request(name, { signal: stop.signal }, () => watch(channel, stop.signal)).catch(() => {});
    return () => {
      stop.abort();
      channel.close();
    };
  });
}
