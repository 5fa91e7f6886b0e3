import { useEffect, useRef, useState } from "preact/hooks";
import { canI } from "./calls";
import { Code, hasCode, token } from "./http";
import { connected, hasLeader } from "./live";

export interface Result<T> {
  data?: T;
  error?: unknown;
  /** Set while the data is that of the previous key. */
  superseded?: boolean;
  reload: () => void;
}

const retryMs = 2000;

interface QueryOptions {
  /** Loads again when this value changes. */
  refresh?: unknown;
  /** Keeps the previous key's data on the page until the new data arrives. */
  keep?: boolean;
}

/**
 * Loads data for a key. Refreshes are merged, wait while the tab is hidden, and take at most a quarter of
 * the time, so that an open page puts little load on a busy server. An unavailable server is asked again.
 */
export function useQuery<T>(key: unknown[], load: () => Promise<T>, { refresh, keep }: QueryOptions = {}): Result<T> {
  const id = JSON.stringify(key);
  const [state, setState] = useState<{ id?: string; data?: T; error?: unknown }>({});
  const reload = useRef(() => {});
  const latest = useRef(load);
  latest.current = load;

  useEffect(() => {
    let [active, running, wanted] = [true, false, true];
    async function run(first: boolean) {
      if (running || !active || !wanted || (document.hidden && !first)) return;
      [running, wanted] = [true, false];
      const started = performance.now();
      let pause = 0;
      try {
        const data = await latest.current();
        if (active) setState({ id, data });
      } catch (error) {
        if (active) setState((old) => ({ id, data: old.id === id ? old.data : undefined, error }));
        if (hasCode(error, Code.Unavailable)) [wanted, pause] = [true, retryMs];
      }
      await new Promise((resolve) => setTimeout(resolve, Math.min(pause + 3 * (performance.now() - started), 5000)));
      running = false;
      run(false);
    }
    const resume = () => run(false);
    run(true);
    reload.current = () => {
      wanted = true;
      resume();
    };
    document.addEventListener("visibilitychange", resume);
    return () => {
      active = false;
      document.removeEventListener("visibilitychange", resume);
    };
  }, [id]);

  const trigger = JSON.stringify([refresh, token.value, connected.value, hasLeader.value]);
  const seen = useRef(trigger);
  useEffect(() => {
    if (seen.current !== trigger && token.value) reload.current();
    seen.current = trigger;
  }, [trigger]);

  const current = state.id === id;
  return {
    data: current || keep ? state.data : undefined,
    error: current ? state.error : undefined,
    superseded: !current,
    reload: () => reload.current(),
  };
}

/** Runs one action at a time, and keeps its error. */
export function useAction() {
  const [state, setState] = useState<{ busy?: boolean; error?: unknown }>({});
  async function run(action: () => Promise<unknown>) {
    if (state.busy) return;
    setState({ busy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      setState({ error });
    }
  }
  return { ...state, run };
}

/** Reports whether the caller may do something; undefined until the server has responded. */
export function useCan(verb: string, kind: string, group?: string, owner?: string): boolean | undefined {
  const { data } = useQuery([verb, kind, group, owner], () => canI(verb, kind, group, owner));
  return data && (data.allowed ?? false);
}
