// Returning a group to an earlier revision.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { KeptOwner, RollbackRefusals } from "../api/types";
import { command, plural, rev } from "../format";
import { groupUrl, navigate, param } from "../router";
import { Banner, Command, useTitle } from "../ui/Page";
import { Review, type SendOptions } from "./Review";
import { checksOf, mayUndo, RollbackLink, UndoLink, useMayRollBack } from "./revisions";
import { summaryOf } from "./state";

export function Rollback({ group }: { group: string }) {
  const [to = "0", owner] = [param("to"), param("owner") || undefined];
  return <RollingBack key={`${to} ${owner}`} group={group} to={to} owner={owner} />;
}

function RollingBack({ group, to, owner }: { group: string; to: string; owner?: string }) {
  const [kept, setKept] = useState<KeptOwner[]>([]);
  const revisions = kept.flatMap((one) => one.revisions ?? []);
  const checks = useQuery([group, revisions], async () => (revisions.length > 0 ? checksOf(group, revisions) : {})).data;
  const running = summaryOf(group)?.rollout;
  const title = `Roll back to ${rev(to)}`;
  useTitle(title);
  async function send(options: SendOptions) {
    const response = await api.rollback(group, { ...options, to_revision: to, owner });
    if (options.dry_run) setKept(response.kept_owners ?? []);
    return response;
  }
  const toHistory = () => navigate(groupUrl(group, "/history"));
  return (
    <>
      {running && <Banner tone="warn">This also aborts rollout {running.id}. A rollback reaches all data planes at once.</Banner>}
      {owner && <Banner tone="warn">This rolls back the objects of the owner {owner}, and those without an owner.</Banner>}
      {kept.map((one) => (
        <Kept key={one.owner} group={group} to={to} kept={one} checks={checks} />
      ))}
      <Review
        group={group}
        title={title}
        submit="Roll back"
        danger
        wholeGroup
        unstaged
        send={send}
        onCancel={toHistory}
        onDone={toHistory}
      />
      <Command text={command("rollback", ["--to", rev(to)], ["-g", group], ["--owner", owner])} />
    </>
  );
}

function Kept({ group, to, kept, checks }: { group: string; to: string; kept: KeptOwner; checks?: RollbackRefusals }) {
  const { owner, objects, revisions = [] } = kept;
  const mayRollBack = useMayRollBack(group, owner);
  return (
    <Banner tone="warn">
      This rollback leaves {plural(objects, "object")} of the owner <strong>{owner}</strong> unchanged.
      {checks && !mayRollBack && !revisions.some((revision) => mayUndo(checks.reverts?.[revision])) && (
        <> Ask somebody whose role has that owner, or an editor of all groups.</>
      )}
      <div class="inline">
        {revisions.map((revision) => (
          <UndoLink key={revision} group={group} revision={revision} offer={checks?.reverts?.[revision]} named />
        ))}
        {mayRollBack && <RollbackLink group={group} to={to} owner={owner} />}
      </div>
    </Banner>
  );
}
