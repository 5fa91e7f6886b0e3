import { RefusalBanners, useRefusals } from "../fleet/Refusals";
import { command } from "../format";
import { addTitle, addUrl, useForms } from "../forms/links";
import { kinds } from "../objects";
import { HealthSelect } from "../objects/Health";
import { ObjectList, useObjects } from "../objects/ObjectList";
import { groupUrl, param } from "../router";
import { Facet, Search } from "../ui/Filters";
import { Command, Empty, Loaded, Panel } from "../ui/Page";
import { summaryOf, useRestriction } from "./state";

export function Objects({ group }: { group: string }) {
  const [kind, search] = [param("kind"), param("q")];
  const list = useObjects(group, kind, { search });
  const refusals = useRefusals(group);
  const counts = list.data?.counts ?? {};
  const total = Object.values(counts).reduce((a, b) => a + b, 0);
  const mayWrite = useRestriction(group, "write", kind ?? "service") === "";
  const form = useForms(group).find((form) => form === (kind ?? form));
  const add = form && (
    <a class="button primary" href={addUrl(group, form)}>
      {addTitle(form)}
    </a>
  );
  return (
    <>
      <RefusalBanners of={refusals} total={summaryOf(group)?.refused_objects} />
      <Panel>
        <div class="toolbar">
          <Search label="Search name, host, path, plugin or label" />
          <HealthSelect />
          <div class="actions">
            {mayWrite && (
              <a class={add ? "button" : "button primary"} href={groupUrl(group, "/new", { kind })}>
                New object
              </a>
            )}
            {add}
          </div>
        </div>
        <nav class="toolbar facets" aria-label="Kinds">
          <Facet name="kind" count={list.data && total}>
            All
          </Facet>
          {Object.entries(kinds).map(([name, { title, example }]) =>
            example || counts[name] || name === kind ? (
              <Facet key={name} name="kind" value={name} count={list.data && (counts[name] ?? 0)}>
                {title}
              </Facet>
            ) : null,
          )}
        </nav>
        <Loaded query={list}>
          {(page) =>
            page.total ? (
              <ObjectList group={group} label="Objects" kind={kind} list={page} refusals={refusals} />
            ) : param("health") ? (
              <Empty title="No object matches">None has this health. Only services, routes and upstreams have one.</Empty>
            ) : search ? (
              <Empty title="No object matches">Every word must occur in a name, host, path, node, plugin or label.</Empty>
            ) : add ? (
              <Empty title="Nothing here yet" action={add}>
                {form === "service" && "A service sends the requests for its hosts and paths to your servers."}
              </Empty>
            ) : !mayWrite ? (
              <Empty title="Nothing here yet" />
            ) : (
              <Empty
                title="Nothing here yet"
                action={<Command text={command("apply -f FILE", ["-g", group])} label="Command that applies a file" />}
              >
                Add the first one with New object, or apply a file.
              </Empty>
            )
          }
        </Loaded>
      </Panel>
      <Command text={command("get", kind, ["--search", search], ["-g", group])} />
    </>
  );
}
