import { useCan } from "../api/hooks";
import { summaries } from "../api/live";
import type { Summary } from "../api/types";
import { RefusalBanners } from "../fleet/Refusals";
import { command, number, plural, rev } from "../format";
import { lostOf, Problems, problemsOf, worstFirst } from "../group/Problems";
import { labelTexts } from "../objects";
import { RolloutMark } from "../rollout/marks";
import { groupUrl, pageUrl, param, revisionUrl } from "../router";
import { Search } from "../ui/Filters";
import { groupMatches } from "../ui/GroupSwitcher";
import { Command, Empty, Header, Loading, Panel, Tags, Time } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { connectedOf, Share, Status, type Tone } from "../ui/Status";
import { pageSize, Table } from "../ui/Table";
import { ClusterPanels, Stat, useCluster } from "./Cluster";
import { useMayOnboard } from "./NewTenant";

export function Overview() {
  const mayCreate = useCan("write", "group");
  const mayOnboard = useMayOnboard();
  const create = mayCreate && (
    <a class="button primary" href={pageUrl("new-group")}>
      New group
    </a>
  );
  return (
    <>
      <Header title="Overview">
        {mayOnboard && (
          <a class="button" href={pageUrl("new-tenant")}>
            New tenant
          </a>
        )}
        {create}
      </Header>
      {summaries.value ? <Content groups={[...summaries.value.values()].sort(worstFirst)} mayCreate={mayCreate} /> : <Loading />}
    </>
  );
}

const stateLink = (state: string, tone: Tone, count: number, word: string) =>
  count > 0 && (
    <a href={pageUrl("data-planes", { state })}>
      <Status tone={tone}>
        {number(count)} {word}
      </Status>
    </a>
  );

function Content({ groups, mayCreate }: { groups: Summary[]; mayCreate?: boolean }) {
  const cluster = useCluster();
  const sum = (count: (summary: Summary) => number | undefined) =>
    groups.reduce((total, summary) => total + (count(summary) ?? 0), 0);
  const [connected, synced, lost] = [sum((s) => connectedOf(s.data_planes)), sum((s) => s.data_planes?.synced), sum(lostOf)];
  const [nacked, stale] = [sum((s) => s.data_planes?.nacked), sum((s) => s.data_planes?.stale)];
  const troubled = groups.map(problemsOf).filter((problems) => problems.length > 0);
  const tone = troubled.flat().some((problem) => problem.tone === "bad") ? "bad" : "warn";
  return (
    <>
      <div class="stats">
        <Stat title="Groups" value={number(groups.length)}>
          {troubled.length > 0 ? (
            <Status tone={tone}>{number(troubled.length)} with problems</Status>
          ) : (
            <span class="muted">No problems</span>
          )}
        </Stat>
        <Stat title="Data planes synced" value={number(synced)} of={connected}>
          {stateLink("nacked", "bad", nacked, "refusing")}
          {stateLink("stale", "warn", stale, "stale")}
          {stateLink("offline", "off", lost, "lost")}
          {nacked + stale + lost === 0 && <span class="muted">{connected ? "All up to date" : "None connected"}</span>}
        </Stat>
        {cluster.stats}
      </div>
      <RefusalBanners
        of={groups.flatMap((s) => s.refusals ?? []).slice(0, pageSize)}
        total={sum((s) => s.refused_objects)}
        nameGroup
      />
      <Panel title="Groups" actions={groups.length > 0 && <Search label="Search groups" />}>
        {groups.length > 0 ? (
          <Groups groups={groups} />
        ) : (
          <Empty
            title="No groups yet"
            action={mayCreate && <Command text={command("group create", "edge")} label="Command that creates a group" />}
          >
            A group is a set of data planes that share one configuration.{" "}
            {mayCreate ? <a href={pageUrl("new-group")}>Create the first one.</a> : "Ask an admin for a role in one."}
          </Empty>
        )}
      </Panel>
      <ClusterPanels cluster={cluster} />
      <Command text={`${command("group list")} && ${command("doctor")}`} />
    </>
  );
}

/** Fewer than on other pages, so that the panels below the table stay in reach. */
const groupsPerPage = pageSize / 4;

function Groups({ groups }: { groups: Summary[] }) {
  const found = groups.filter((summary) => groupMatches(summary.group, param("q") ?? ""));
  const start = Number(param("page")) || 0;
  const rows = found.slice(start, start + groupsPerPage);
  const labelled = groups.some(({ group }) => group?.labels);
  if (found.length === 0) return <Empty title="No group matches">Search by id, name, description or label.</Empty>;
  return (
    <>
      <Table
        steady
        label="Groups"
        rows={rows}
        id={({ group }) => group?.id ?? ""}
        columns={[
          {
            title: "Group",
            cell: ({ group }) => (
              <a class="name" href={groupUrl(group?.id)}>
                {group?.name}
              </a>
            ),
          },
          labelled && { title: "Labels", class: "optional text", cell: ({ group }) => <Tags of={labelTexts(group?.labels)} /> },
          { title: "Revision", class: "optional", cell: ({ group }) => rev(group?.revision) },
          { title: "Acknowledged", class: "end", cell: ({ data_planes }) => <Share counts={data_planes} /> },
          {
            title: "Problems",
            class: "text line problems-cell",
            cell: (summary) => (
              <>
                <Problems of={summary} />
                <RolloutMark of={summary} />
              </>
            ),
          },
          {
            title: "Last change",
            class: "optional fill",
            cell: ({ group, last_change: change, changed_objects }) =>
              change && (
                <a href={revisionUrl(group?.id, change.revision)}>
                  {change.message || `${plural(changed_objects, "object")} changed`}
                </a>
              ),
          },
          { title: "Author", class: "optional", cell: ({ last_change }) => last_change?.author },
          { title: "When", class: "optional muted", cell: ({ last_change }) => <Time at={last_change?.committed_at} /> },
        ]}
      />
      <Pager
        shown={rows.length}
        total={found.length}
        offset={start}
        previous={start > 0 ? `${Math.max(0, start - groupsPerPage)}` : undefined}
        next={start + rows.length < found.length ? `${start + rows.length}` : undefined}
      />
    </>
  );
}
