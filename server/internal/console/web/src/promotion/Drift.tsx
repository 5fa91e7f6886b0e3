// An object in all groups: its variants, and the difference between two groups.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { summaries } from "../api/live";
import type { ResourceKey, Variant } from "../api/types";
import { command, rev } from "../format";
import { TextDiff } from "../group/Changes";
import { summaryOf, versionOf } from "../group/state";
import { keyFrom, kindOf, labelTexts, titleOf } from "../objects";
import { rolloutUrl } from "../rollout/marks";
import { groupUrl, objectUrl, param, revisionUrl, setParams } from "../router";
import { Facet } from "../ui/Filters";
import { useNames } from "../ui/names";
import { Command, Empty, Loaded, Panel, Tags } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { Status } from "../ui/Status";
import { pageSize, Table } from "../ui/Table";
import { nameOfGroup, promoteUrl, useTargets } from "./links";

export function Drift({ group }: { group: string }) {
  const [kind, id] = [param("kind"), param("id")];
  if (!kind || !id) return <Empty title="No object is chosen">Open an object, and choose “Compare groups”.</Empty>;
  return <Comparison group={group} of={keyFrom(kind, id)} />;
}

function Comparison({ group, of }: { group: string; of: ResourceKey }) {
  const query = useQuery([of], () => api.variants(kindOf(of), of.id ?? ""), {
    refresh: [...(summaries.value?.keys() ?? [])].map(versionOf),
  });
  const targets = new Set(useTargets(group, of).data?.groups);
  const { variants = [] } = query.data ?? {};
  const present = variants.filter(({ key }) => key);
  const own = present.find((variant) => variant.group === group) ?? present[0];
  const title = titleOf(own?.key ?? of);
  return (
    <>
      <Panel
        title={`${title} in all groups`}
        actions={
          targets.size > 0 && (
            <a class="button" href={promoteUrl(group, of)}>
              Publish to…
            </a>
          )
        }
      >
        <p class="toolbar muted">
          Groups with the same letter have the same variant. Hosts, nodes and secrets make no variant.
          {of.kind === "KIND_SERVICE" && " A service's variant does not cover its routes."}
        </p>
        <Loaded query={query}>{() => <Groups source={group} of={of} variants={variants} targets={targets} />}</Loaded>
      </Panel>
      {own && present.length > 1 && <Difference of={of} present={present} own={own} />}
      <Command text={command("get -A", title)} />
    </>
  );
}

const classOf = ({ letter, state = "" }: Variant) => letter ?? state;

function Groups({
  source,
  of,
  variants,
  targets,
}: {
  source: string;
  of: ResourceKey;
  variants: Variant[];
  targets: Set<string>;
}) {
  const classes = [...new Set(variants.map(classOf))].sort();
  const matching = variants.filter((variant) => classOf(variant) === (param("variant") ?? classOf(variant)));
  const offset = Math.max(0, Number(param("page")) || 0);
  const shown = matching.slice(offset, offset + pageSize);
  return (
    <>
      <nav class="toolbar" aria-label="Variants">
        <Facet name="variant" count={variants.length}>
          All
        </Facet>
        {classes.map((name) => (
          <Facet key={name} name="variant" value={name} count={variants.filter((variant) => classOf(variant) === name).length}>
            {name.length === 1 ? `Variant ${name}` : name}
          </Facet>
        ))}
      </nav>
      <Table
        label="Variants"
        rows={shown}
        id={({ group = "" }) => group}
        columns={[
          {
            title: "Group",
            class: "text",
            cell: ({ group, key }) => <a href={key ? objectUrl(group, key) : groupUrl(group)}>{nameOfGroup(group)}</a>,
          },
          {
            title: "Labels",
            class: "optional text",
            cell: ({ group = "" }) => <Tags of={labelTexts(summaryOf(group)?.group?.labels)} />,
          },
          { title: "Variant", cell: ({ letter }) => letter && <strong>{letter}</strong> },
          {
            title: "Revision",
            cell: ({ group, revision }) => revision && <a href={revisionUrl(group, revision)}>{rev(revision)}</a>,
          },
          { title: "State", cell: (variant) => <State of={variant} /> },
          { title: "Owner", class: "optional", cell: ({ owner }) => owner },
          targets.size > 0 && {
            title: `From ${nameOfGroup(source)}`,
            class: "optional text",
            cell: ({ group = "" }) =>
              targets.has(group) && <a href={promoteUrl(source, of, group)}>Publish to {nameOfGroup(group)}…</a>,
          },
        ]}
      />
      <Pager
        offset={offset}
        shown={shown.length}
        total={matching.length}
        previous={offset > 0 ? `${Math.max(0, offset - pageSize)}` : undefined}
        next={offset + pageSize < matching.length ? `${offset + pageSize}` : undefined}
      />
    </>
  );
}

function State({ of: { group, state = "" } }: { of: Variant }) {
  if (!state.startsWith("staged")) return <Status tone={state === "stored" ? "ok" : "off"}>{state}</Status>;
  return (
    <a href={rolloutUrl(group)}>
      <Status tone="warn">{state}</Status>
    </a>
  );
}

/** By default it compares `own` with the first other variant. */
function Difference({ of, present, own }: { of: ResourceKey; present: Variant[]; own: Variant }) {
  const chosen = (name: string) => present.find(({ group }) => group === param(name));
  const from = chosen("from") ?? own;
  const to =
    chosen("to") ?? present.find(({ letter }) => letter !== from.letter) ?? present.find((other) => other !== from) ?? from;
  const groups = [from.group ?? "", to.group ?? ""];
  const [first = ""] = groups;
  const query = useQuery(
    [of, groups],
    async () => {
      // The third group gives a derived id its name, if neither of the two has that id.
      const [before, after] = (await api.variants(kindOf(of), of.id ?? "", [...groups, own.group ?? ""])).variants ?? [];
      const { descriptions = [] } = await api.describe(first, [{ before: before?.resource, after: after?.resource }]);
      return descriptions[0] ?? {};
    },
    { refresh: groups.map(versionOf) },
  );
  const named = useNames(first, query.data, [from.key, to.key]);
  const select = (label: string, name: string, value?: string) => (
    <label class="inline">
      {label}
      <select
        value={value}
        onChange={(event) =>
          setParams({ from: from.group, to: to.group, [name]: event.currentTarget.value, page: param("page") })
        }
      >
        {present.map(({ group, letter }) => (
          <option key={group} value={group}>
            {nameOfGroup(group)} ({letter})
          </option>
        ))}
      </select>
    </label>
  );
  return (
    <Panel title="Difference">
      <div class="toolbar">
        {select("From (−)", "from", from.group)}
        {select("To (+)", "to", to.group)}
      </div>
      <Loaded query={query}>
        {({ before, after }) => (
          <div class="change">
            <p class="muted">
              {before === after && "There is no difference. "}
              Secrets read <code>***</code>, and are not compared.
            </p>
            <TextDiff before={named(before)} after={named(after)} />
          </div>
        )}
      </Loaded>
    </Panel>
  );
}
