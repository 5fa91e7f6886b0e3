// A search for objects in all groups that the caller sees.
import { useEffect, useRef } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { Code, hasCode } from "../api/http";
import { summaries } from "../api/live";
import type { Group, ResourceKey } from "../api/types";
import { command, plural, rev } from "../format";
import { summaryOf } from "../group/state";
import { bodyOf, few, keyOf, labelTexts, ownerOf, sameKey } from "../objects";
import { ObjectLink } from "../objects/ObjectLink";
import { driftUrl } from "../promotion/links";
import { groupUrl, param, revisionUrl } from "../router";
import { Search } from "../ui/Filters";
import { Banner, Command, Empty, Header, Loaded, Loading, Panel, Tags } from "../ui/Page";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";

/** With these bounds, a vague search costs little however many groups there are. */
const [parallelRequests, maxPerGroup, maxRows] = [4, 10, 500];

interface Match {
  group: Group;
  key: ResourceKey;
  owner?: string;
  revision?: string;
  author?: string;
  staged?: boolean;
}

interface Findings {
  matches: Match[];
  /** The groups that have further matches, those that did not respond, and those that were not asked. */
  truncated: string[];
  failed: string[];
  skipped: number;
}

async function searchGroup(group: Group, search: string, found: Findings) {
  const id = group.id ?? "";
  const { resources = [], next_page_token } = await api.resources(id, { search, page_size: maxPerGroup });
  const running = resources.length > 0 && summaryOf(id)?.rollout?.id;
  const staged = running ? (await api.rollout(id, running)).rollout?.staged : [];
  for (const { resource, display_name, revision, author } of resources) {
    const key = { ...keyOf(resource), display_name };
    const owner = ownerOf(bodyOf(resource));
    found.matches.push({ group, key, owner, revision, author, staged: staged?.some((other) => sameKey(other, key)) });
  }
  if (next_page_token) found.truncated.push(id);
}

/** Asks the groups in the order of their ids, for as long as the search is wanted. */
async function searchGroups(search: string, wanted: () => boolean): Promise<Findings> {
  const byId = (a: Group, b: Group) => (a.id ?? "").localeCompare(b.id ?? "", "en", { numeric: true });
  const queue = [...(summaries.value?.values() ?? [])].flatMap(({ group }) => group ?? []).sort(byId);
  const found: Findings = { matches: [], truncated: [], failed: [], skipped: 0 };
  const next = () => (wanted() && found.matches.length < maxRows ? queue.shift() : undefined);
  async function work() {
    for (let group = next(); group; group = next()) {
      const { id = "" } = group;
      await searchGroup(group, search, found).catch((error) => hasCode(error, Code.NotFound) || found.failed.push(id));
    }
  }
  await Promise.all(Array.from({ length: parallelRequests }, work));
  found.matches.sort((a, b) => byId(a.group, b.group));
  return { ...found, skipped: queue.length };
}

export function ObjectSearch() {
  const search = param("q")?.trim() ?? "";
  return (
    <>
      <Header title="Search" />
      <Panel title="Objects in all groups" actions={<Search label="Search objects" />}>
        {!search ? (
          <Empty title="Find an object in every group">Search by id, name, host, path, node, plugin or label.</Empty>
        ) : summaries.value ? (
          <Results key={search} search={search} />
        ) : (
          <Loading />
        )}
      </Panel>
      <Command text={command("get -A", ["--search", search || undefined])} />
    </>
  );
}

function Results({ search }: { search: string }) {
  const shown = useRef(true);
  useEffect(
    () => () => {
      shown.current = false;
    },
    [],
  );
  const query = useQuery([search], () => searchGroups(search, () => shown.current));
  return (
    <Loaded query={query}>
      {({ matches, truncated, failed, skipped }) => (
        <>
          {failed.length > 0 && <Banner tone="bad">These groups could not be searched: {few(failed)}.</Banner>}
          {truncated.length + skipped > 0 && (
            <Banner tone="warn">
              {truncated.length > 0 && `These groups have more than ${maxPerGroup} matches: ${few(truncated)}. `}
              {skipped > 0 && `The search stopped before the last ${plural(skipped, "group")}. `}
              Add a word to narrow it.
            </Banner>
          )}
          {matches.length > 0 ? <Matches rows={matches} /> : <Empty title="No object matches" />}
        </>
      )}
    </Loaded>
  );
}

function Matches({ rows }: { rows: Match[] }) {
  return (
    <Table
      label="Objects in all groups"
      rows={rows}
      id={({ group, key }) => `${group.id} ${key.kind}/${key.id}`}
      columns={[
        { title: "Group", cell: ({ group }) => <a href={groupUrl(group.id)}>{group.name}</a> },
        { title: "Labels", class: "optional text", cell: ({ group }) => <Tags of={labelTexts(group.labels)} /> },
        {
          title: "Object",
          class: "fill",
          cell: ({ group, key, staged }) => (
            <span class="inline">
              <ObjectLink group={group.id ?? ""} of={key} />
              {staged && <Status tone="warn">staged</Status>}
            </span>
          ),
        },
        { title: "Owner", class: "optional", cell: ({ owner }) => owner },
        { title: "Changed", cell: ({ group, revision }) => <a href={revisionUrl(group.id, revision)}>{rev(revision)}</a> },
        { title: "Author", class: "optional muted", cell: ({ author }) => author },
        { title: "Variants", class: "optional", cell: ({ group, key }) => <a href={driftUrl(group.id, key)}>Compare groups</a> },
      ]}
    />
  );
}
