// How an object serves requests: what it matches, its plugins, and its upstreams.
import type { ComponentChildren } from "preact";
import type { ObjectDescription, TracedPlugin } from "../api/types";
import { number, plural } from "../format";
import { kindOf, sameKey } from "../objects";
import { UpstreamNodes } from "./Health";
import { ObjectLink } from "./ObjectLink";

export function Step({ title, children }: { title: string; children: ComponentChildren }) {
  return (
    <li class="panel">
      <span class="label">{title}</span>
      {children}
    </li>
  );
}

const mostShown = 6;

function Values({ of = [], total = of.length }: { of?: string[]; total?: number }) {
  return (
    <>
      {of.slice(0, mostShown).map((value) => (
        <code key={value}>{value}</code>
      ))}
      {total > mostShown && <span class="muted">and {number(total - mostShown)} more</span>}
    </>
  );
}

export function Serving({ group, of }: { group: string; of: ObjectDescription }) {
  const { key = {}, summary = {}, methods, conditions, plugins = [], upstreams = [] } = of;
  const kind = kindOf(key);
  const http = kind === "route" || kind === "service";
  if (!http && upstreams.length === 0) return null;
  const sourceOf = ({ source, skipped }: TracedPlugin) =>
    skipped ? `does not run: ${skipped}` : sameKey(source, key) ? `this ${kind}` : <ObjectLink group={group} of={source} />;
  return (
    <ol class="flow serving" aria-label="Path of a request">
      {http && (
        <Step title={kind === "route" ? "Host and path" : "Hosts"}>
          {summary.hosts ? <Values of={summary.hosts} total={summary.host_count} /> : <span>Any host</span>}
          {summary.paths && (
            <div class="section">
              <span>{methods?.join(", ") ?? "Any method"}</span>
              <Values of={summary.paths} />
              {conditions && <span class="muted">and {plural(conditions, "further condition")}</span>}
            </div>
          )}
        </Step>
      )}
      {http && (
        <Step title="Plugins, in order">
          {plugins.length === 0 && <span>None</span>}
          {plugins.map((plugin, index) => (
            <div key={index} class="pair">
              <span class={plugin.skipped ? "muted" : undefined}>
                <span class="ordinal">{index + 1}</span> {plugin.name}
              </span>
              <span class="muted">{sourceOf(plugin)}</span>
            </div>
          ))}
        </Step>
      )}
      <Step title={upstreams.length > 1 ? "Upstreams" : "Upstream"}>
        {upstreams.length === 0 && <span>None</span>}
        {upstreams.map((upstream) => (
          <div key={upstream.cluster} class="section">
            <UpstreamNodes group={group} of={upstream} />
          </div>
        ))}
      </Step>
    </ol>
  );
}
