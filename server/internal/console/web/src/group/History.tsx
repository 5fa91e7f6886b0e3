import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { command, number, plural, rev } from "../format";
import { titleOf } from "../objects";
import { Named } from "../objects/Named";
import { RolloutEventLink } from "../rollout/marks";
import { groupUrl, navigate, param, revisionUrl, withParams } from "../router";
import { Search } from "../ui/Filters";
import { valuesOf } from "../ui/Form";
import { Command, Empty, Loaded, Panel, Tags, Time, useTitle } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { pageSize, Table } from "../ui/Table";
import { Changes, changesPerPage } from "./Changes";
import { checksOf, mayUndo, Origin, previous, RollbackLink, revisionOf, UndoLink, useMayRollBack } from "./revisions";
import { summaryOf, versionOf } from "./state";

const currentOf = (group: string) => summaryOf(group)?.group?.revision ?? "0";

/** A form that leads to the diff of any two revisions. */
function Compare({ group, from, to }: { group: string; from: string; to: string }) {
  return (
    <form
      class="actions"
      onSubmit={(event) => {
        event.preventDefault();
        navigate(groupUrl(group, "/history/diff", valuesOf(event.currentTarget)));
      }}
    >
      <label>
        From <input class="short" type="number" name="from" min={0} required defaultValue={from} />
      </label>
      <label>
        To <input class="short" type="number" name="to" min={1} required defaultValue={to} />
      </label>
      <button type="submit">Compare</button>
    </form>
  );
}

export function History({ group }: { group: string }) {
  const [kind, name] = [param("kind"), param("id")];
  if (!kind || !name) return <Revisions group={group} />;
  // A deleted object still has a history.
  return (
    <Named key={`${kind}/${name}`} absent group={group} kind={kind} name={name} href={(id) => withParams({ id })}>
      {(id) => <Revisions group={group} kind={kind} id={id} />}
    </Named>
  );
}

function Revisions({ group, kind, id }: { group: string; kind?: string; id?: string }) {
  const object = { "object.kind": kind, "object.id": id };
  const query = { ...object, search: param("q"), limit: pageSize, max_changes: 3, page_token: param("page") };
  async function load() {
    const page = await api.revisions(group, query);
    return { ...page, ...(await checksOf(group, page.revisions?.flatMap((r) => r.revision ?? []) ?? [])) };
  }
  const list = useQuery([group, query], load, { refresh: versionOf(group), keep: true });
  const mayRollBack = useMayRollBack(group);
  const current = currentOf(group);
  return (
    <>
      <Panel>
        <div class="toolbar">
          <Search label="Search author, message or object" />
          {id && (
            <span class="muted">
              Revisions of one object. <a href={groupUrl(group, "/history")}>Show all</a>
            </span>
          )}
          <Compare group={group} from={previous(current)} to={current} />
        </div>
        <Loaded query={list}>
          {({ revisions, omitted_changes = {}, owners, next_page_token, refusals = {}, reverts = {} }) =>
            revisions ? (
              <>
                <Table
                  steady
                  label="Revisions"
                  rows={revisions}
                  id={({ revision = "" }) => revision}
                  columns={[
                    {
                      title: "Revision",
                      cell: ({ revision }) => (
                        <a class="name" href={revisionUrl(group, revision)}>
                          {rev(revision)}
                        </a>
                      ),
                    },
                    { title: "Time", cell: (r) => <Time at={r.committed_at} /> },
                    { title: "Author", cell: (r) => r.author },
                    owners !== undefined && {
                      title: "Owner",
                      cell: ({ revision = "" }) => owners[revision] && <Tags of={[owners[revision]]} />,
                    },
                    {
                      title: "Message",
                      class: "text message line",
                      cell: (r) =>
                        [
                          r.rollout && <RolloutEventLink key="rollout" group={group} event={r.rollout} />,
                          r.rollback_to && `Rollback to ${rev(r.rollback_to)}`,
                          r.message,
                        ]
                          .filter(Boolean)
                          .flatMap((part, index) => (index ? [": ", part] : [part])),
                    },
                    {
                      title: "Objects",
                      class: "fill muted line",
                      cell: ({ revision = "", changes = [] }) =>
                        changes.map(({ key = {} }) => titleOf(key)).join(", ") +
                        (omitted_changes[revision] ? ` and ${number(omitted_changes[revision])} more` : ""),
                    },
                    Object.values(reverts).some(mayUndo) && {
                      title: "This change",
                      class: "end",
                      cell: ({ revision = "" }) => <UndoLink group={group} revision={revision} offer={reverts[revision]} />,
                    },
                    mayRollBack && {
                      title: "Whole group",
                      class: "end",
                      cell: ({ revision = "" }) =>
                        revision === current ? (
                          <span class="muted">Current</span>
                        ) : (
                          <RollbackLink group={group} to={revision} refusal={refusals[revision]} />
                        ),
                    },
                  ]}
                />
                <Pager shown={revisions.length} next={next_page_token} />
              </>
            ) : (
              <Empty title="No revisions">
                {query.search ? "No kept revision matches." : "Publishing the first object creates r1."}
              </Empty>
            )
          }
        </Loaded>
      </Panel>
      <Command text={command("history", ["-g", group])} />
    </>
  );
}

export function RevisionDiff({ group }: { group: string }) {
  const to = param("to") ?? currentOf(group);
  const from = param("from") ?? previous(to);
  const query = { from, to, page_size: changesPerPage, page_token: param("page") };
  const single = from === previous(to);
  async function load() {
    const page = await api.diff(group, query);
    const [checks, made] = await Promise.all([checksOf(group, [from, to]), single ? revisionOf(group, to) : undefined]);
    return { ...page, ...checks, made };
  }
  useTitle(single ? rev(to) : `${rev(from)} to ${rev(to)}`);
  const diff = useQuery([group, query], load, { refresh: versionOf(group) });
  const mayRollBack = useMayRollBack(group);
  return (
    <>
      <Panel
        title={`Changes from ${rev(from)} to ${rev(to)}`}
        actions={<Compare key={`${from} ${to}`} group={group} from={from} to={to} />}
      >
        <Loaded query={diff}>
          {({ changes, total, next_page_token, refusals = {}, reverts = {}, made }) =>
            changes ? (
              <>
                <div class="toolbar">
                  <span class="muted">{plural(total, "object")}</span>
                  {made && <Origin of={made} />}
                  <div class="actions">
                    {made && <UndoLink group={group} revision={to} offer={reverts[to]} />}
                    {mayRollBack && from !== "0" && <RollbackLink group={group} to={from} refusal={refusals[from]} />}
                  </div>
                </div>
                <Changes group={group} changes={changes} />
                <Pager shown={changes.length} total={total} next={next_page_token} />
              </>
            ) : (
              <Empty title="No differences" />
            )
          }
        </Loaded>
      </Panel>
      <Command text={command("diff", rev(from), rev(to), ["-g", group])} />
    </>
  );
}
