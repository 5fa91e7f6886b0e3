// The header and tabs of a group, and the views below them.
import { useRef } from "preact/hooks";
import { summaries } from "../api/live";
import type { Group, Summary } from "../api/types";
import { AddDataPlane } from "../fleet/AddDataPlane";
import { DataPlanePage } from "../fleet/DataPlanePage";
import { DataPlanes } from "../fleet/DataPlanes";
import { Upstreams } from "../fleet/Upstreams";
import { rev } from "../format";
import { RevokeKey } from "../forms/Consumer";
import { AddObject, ReplaceSecret } from "../forms/views";
import { labelTexts } from "../objects";
import { Named } from "../objects/Named";
import { groupViews, tabPath } from "../places";
import { Drift } from "../promotion/Drift";
import { Promote } from "../promotion/Promote";
import { RolloutMark } from "../rollout/marks";
import { RolloutPage } from "../rollout/RolloutPage";
import { groupUrl, pageUrl, param, revisionUrl, unsaved } from "../router";
import { TrafficPage } from "../traffic/TrafficPage";
import { Banner, Empty, Header, Loading, Tags } from "../ui/Page";
import { Share } from "../ui/Status";
import { History, RevisionDiff } from "./History";
import { NewObject, ObjectPage } from "./ObjectPage";
import { Objects } from "./Objects";
import { Plugins } from "./Plugins";
import { Problems } from "./Problems";
import { Rollback } from "./Rollback";
import { Settings } from "./Settings";
import { TracePage } from "./Trace";
import { Undo } from "./Undo";

const tabs = [...groupViews].filter(([, { below }]) => !below);

export function GroupPage({ id, path }: { id: string; path: string[] }) {
  // A group that disappears stays on the page for as long as that has unpublished text.
  const known = useRef<Summary>(undefined);
  const live = summaries.value?.get(id);
  known.current = live ?? (unsaved.value ? { group: known.current?.group } : undefined);
  const summary = known.current;
  const [view = "objects"] = path;
  const tab = groupViews.get(view)?.below ?? view;
  if (!summaries.value) return <Loading />;
  if (!summary?.group) {
    return (
      <>
        <Header title="Not found" />
        <Empty title="There is no such group" action={<a href={pageUrl("")}>Go to the overview</a>}>
          It may have been deleted, or you have no role in it.
        </Empty>
      </>
    );
  }
  const { group } = summary;
  return (
    <>
      <div class="header">
        <div>
          <div class="inline">
            <h1>{group.name}</h1>
            {group.revision && (
              <a class="tag" href={revisionUrl(id, group.revision)}>
                {rev(group.revision)}
              </a>
            )}
            <span>
              <Tags of={labelTexts(group.labels)} />
            </span>
          </div>
          {group.description && <p class="muted">{group.description}</p>}
        </div>
        <div class="actions">
          <RolloutMark of={summary} />
          <Problems of={summary} />
          <Share counts={summary.data_planes} />
        </div>
      </div>
      <nav class="tabs" aria-label="Group">
        {tabs.map(([name, { title }]) => (
          <a key={name} href={groupUrl(id, tabPath(name))} aria-current={name === tab ? "page" : undefined}>
            {title}
          </a>
        ))}
      </nav>
      {!live && <Banner tone="bad">This group was deleted, or you lost your role in it. Copy your text before you leave.</Banner>}
      {summary.withheld && <Banner tone="bad">The newest revision is not published: {summary.withheld}</Banner>}
      <View id={id} group={group} path={path} />
    </>
  );
}

function View({ id, group, path: [view = "objects", first, ...rest] }: { id: string; group: Group; path: string[] }) {
  switch (view) {
    case "objects":
      if (!first || rest.length === 0) return <Objects group={id} />;
      return (
        <Named group={id} kind={first} name={rest.join("/")}>
          {(found) => <ObjectPage group={id} kind={first} id={found} />}
        </Named>
      );
    case "new":
      return <NewObject group={id} />;
    case "add":
      return <AddObject group={id} kind={first} />;
    case "replace":
      return <ReplaceSecret key={param("id")} group={id} kind={first} />;
    case "revoke":
      return <RevokeKey key={param("id")} group={id} kind={first} />;
    case "promote":
      return <Promote group={id} />;
    case "drift":
      return <Drift group={id} />;
    case "plugins":
      return <Plugins group={id} />;
    case "history":
      return first === "diff" ? (
        <RevisionDiff group={id} />
      ) : first === "rollback" ? (
        <Rollback group={id} />
      ) : first === "undo" ? (
        <Undo group={id} />
      ) : (
        <History group={id} />
      );
    case "rollout":
      return <RolloutPage group={id} />;
    case "data-planes":
      return first ? <DataPlanePage group={id} id={first} /> : <DataPlanes group={id} />;
    case "add-data-plane":
      return <AddDataPlane group={id} />;
    case "upstreams":
      return <Upstreams group={id} />;
    case "traffic":
      return <TrafficPage group={id} />;
    case "trace":
      return <TracePage group={id} />;
    case "settings":
      return <Settings group={group} />;
  }
  return <Empty title="There is no such page" />;
}
