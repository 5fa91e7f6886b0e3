import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { ResourceKey, Trace } from "../api/types";
import { type Argument, capitalize, command, rev } from "../format";
import { UpstreamNodes } from "../objects/Health";
import { ObjectLink } from "../objects/ObjectLink";
import { Step } from "../objects/Serving";
import { param, setParams } from "../router";
import { Facet } from "../ui/Filters";
import { valuesOf } from "../ui/Form";
import { Banner, Command, Empty, Loaded, Panel } from "../ui/Page";
import { Table } from "../ui/Table";
import { healthVersionOf, summaryOf } from "./state";

export function TracePage({ group }: { group: string }) {
  const [url, method = "GET"] = [param("url"), param("method")];
  // Headers stay out of the page's URL, because they may hold credentials.
  const [headers, setHeaders] = useState<string[]>([]);
  const staged = Boolean(summaryOf(group)?.rollout);
  const stable = staged && param("side") === "stable";
  const request = { url, method, headers, stable };
  const trace = useQuery([group, request], async () => url && api.trace(group, request), { refresh: healthVersionOf(group) });
  return (
    <>
      <Panel>
        <form
          class="toolbar"
          onSubmit={(event) => {
            event.preventDefault();
            const { headers = "", ...rest } = valuesOf(event.currentTarget);
            setHeaders(headers.split("\n").flatMap((line) => line.trim() || []));
            setParams(rest);
          }}
        >
          <input class="short" name="method" aria-label="Method" required defaultValue={method} />
          <input
            class="grow"
            name="url"
            aria-label="URL"
            type="url"
            required
            placeholder="https://shop.example.com/orders/17"
            defaultValue={url}
          />
          <button type="submit" class="primary">
            Trace
          </button>
          <textarea
            name="headers"
            aria-label="Headers"
            rows={2}
            spellcheck={false}
            placeholder="Headers, one Name: value per line"
          />
        </form>
        {staged && (
          <nav class="toolbar facets" aria-label="Side of the rollout">
            <Facet name="side">Candidate</Facet>
            <Facet name="side" value="stable">
              Stable
            </Facet>
          </nav>
        )}
      </Panel>
      {url ? (
        <Loaded query={trace}>{(data) => data && <Result group={group} trace={data} />}</Loaded>
      ) : (
        <Empty title="Which route takes a request?">
          Enter a URL to see its route, plugins and upstream. No request is sent.
        </Empty>
      )}
      <Command
        text={command(
          stable ? "trace --stable" : "trace",
          method !== "GET" && ["-X", method],
          ...headers.map((h): Argument => ["-H", h]),
          url ?? "URL",
          ["-g", group],
        )}
      />
    </>
  );
}

function Result({ group, trace }: { group: string; trace: Trace }) {
  const { route, plugins = [], upstreams = [], near_misses: misses, outcome } = trace;
  const link = (key?: ResourceKey) => key && <ObjectLink group={group} of={key} />;
  const forwarded = outcome === "TRACE_OUTCOME_FORWARDED";
  const running = plugins.filter((plugin) => !plugin.skipped);
  const down = upstreams.some(({ health, nodes }) => health === "HEALTH_DOWN" || !nodes);
  const fine = forwarded || (outcome === "TRACE_OUTCOME_RESPONDED" && (trace.status ?? 0) < 400);
  return (
    <>
      <Banner tone={down ? "bad" : fine && !upstreams.some((upstream) => upstream.affected_data_planes) ? "ok" : "warn"}>
        <strong>
          {forwarded
            ? down
              ? "Forwarded to an upstream that is down"
              : "Forwarded"
            : trace.status
              ? `Status ${trace.status}`
              : "Rejected"}
        </strong>{" "}
        at {rev(trace.revision)}
        {forwarded && running.length > 0 && ", unless a plugin refuses it"}. {capitalize(trace.reason ?? "")}
        {trace.notes?.map((note) => (
          <div key={note}>{capitalize(note)}</div>
        ))}
      </Banner>
      <ol class="flow" aria-label="Path of the request">
        <Step title="Listener">
          <strong>{link(trace.listener_key) || trace.listener || "None"}</strong>
          {link(trace.ssl_key)}
          <code>{trace.path}</code>
        </Step>
        <Step title="Route">
          <strong>{link(route?.key) || "None"}</strong>
          <code>{route?.uri}</code>
          {link(route?.service_key)}
        </Step>
        <Step title="Plugins">
          {running.length === 0 && <strong>None</strong>}
          {running.map(({ name, source }, index) => (
            <span key={`${name} ${source?.kind} ${source?.id}`}>
              {index + 1}. {name}
            </span>
          ))}
        </Step>
        <Step title="Upstream">
          {upstreams.length === 0 && <strong>None</strong>}
          {upstreams.map((upstream) => (
            <div key={upstream.cluster} class="section">
              <UpstreamNodes group={group} of={upstream} />
              <span>
                <span class="muted">receives {upstreams.length > 1 && `${Number(upstream.percent ?? 0).toFixed(0)} % as`}</span>{" "}
                <code>{upstream.path}</code>
              </span>
            </div>
          ))}
        </Step>
      </ol>
      {plugins.length > 0 && (
        <Panel title="Plugins, in order">
          <Table
            label="Plugins"
            rows={plugins}
            id={(_, index) => `${index}`}
            columns={[
              { title: "Plugin", cell: (p) => p.name },
              { title: "Set in", cell: (p) => link(p.source) },
              {
                title: "Configuration",
                class: "text fill line",
                cell: (p) => (p.skipped ? `Does not run: ${p.skipped}` : <code>{JSON.stringify(p.config)}</code>),
              },
            ]}
          />
        </Panel>
      )}
      {misses && (
        <Panel title="Nearest routes">
          <Table
            label="Nearest routes"
            rows={misses}
            id={(r) => r.id ?? ""}
            columns={[
              { title: "Route", cell: (r) => link(r.key) },
              { title: "URI", cell: (r) => <code>{r.uri}</code> },
              {
                title: "Why it does not match",
                class: "text fill line",
                cell: (r) =>
                  r.mismatches?.map(({ field, reason }) => (
                    <div key={field}>
                      <code>{field}</code>: {reason}
                    </div>
                  )),
              },
            ]}
          />
        </Panel>
      )}
    </>
  );
}
