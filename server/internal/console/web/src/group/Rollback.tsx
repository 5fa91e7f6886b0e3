// Returning a group to an earlier revision.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { KeptOwner, RollbackRefusals, RollbackResponse } from "../api/types";
import { type Argument, command, plural, rev } from "../format";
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
  const [preview, setPreview] = useState<RollbackResponse>({});
  const [withCredentials, setWithCredentials] = useState(false);
  const { kept_owners: kept = [], kept_credentials: keptCredentials = 0, lifted_guards: lifted = [] } = preview;
  const revisions = kept.flatMap((one) => one.revisions ?? []);
  const checks = useQuery([group, revisions], async () => (revisions.length > 0 ? checksOf(group, revisions) : {})).data;
  const running = summaryOf(group)?.rollout;
  const title = `Roll back to ${rev(to)}`;
  useTitle(title);
  async function send(options: SendOptions) {
    const lift_guards = !options.dry_run && lifted.length > 0;
    const response = await api.rollback(group, {
      ...options,
      to_revision: to,
      owner,
      with_credentials: withCredentials,
      lift_guards,
    });
    if (options.dry_run) setPreview(response);
    return response;
  }
  const flags: Argument[] = withCredentials ? [["--with-credentials"]] : [];
  const toHistory = () => navigate(groupUrl(group, "/history"));
  return (
    <>
      {running && <Banner tone="warn">This also aborts rollout {running.id}. A rollback reaches all data planes at once.</Banner>}
      {owner && <Banner tone="warn">This rolls back the objects of the owner {owner}, and those without an owner.</Banner>}
      {kept.map((one) => (
        <Kept key={one.owner} group={group} to={to} kept={one} checks={checks} />
      ))}
      {(keptCredentials > 0 || withCredentials) && (
        <label class="toolbar">
          <input
            type="checkbox"
            checked={withCredentials}
            onChange={({ currentTarget: { checked } }) => setWithCredentials(checked)}
          />
          Also restore earlier consumers, credentials, passwords and private keys, even revoked ones
        </label>
      )}
      <Review
        key={withCredentials}
        consent={lifted.length > 0 ? `Lift the guards or bans of ${plural(lifted.length, "object")}` : undefined}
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
      <Command text={command("rollback", ["--to", rev(to)], ["-g", group], ["--owner", owner], ...flags)} />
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
