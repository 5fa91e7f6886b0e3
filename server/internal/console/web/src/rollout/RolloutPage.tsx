// A group's running rollout, or how one ended.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useAction, useCan, useQuery } from "../api/hooks";
import { readOnly } from "../api/live";
import { caller } from "../api/session";
import type { Rollout, RolloutChange, RolloutGate, RolloutProgress, RolloutStep } from "../api/types";
import { capitalize, command, duration, number, plural, rev } from "../format";
import { versionOf } from "../group/state";
import { kindOf, titleOf } from "../objects";
import { dataPlaneUrl, groupUrl, param, revisionUrl } from "../router";
import { Banner, Command, Empty, Facts, Failure, Loaded, Panel, Tags, Time } from "../ui/Page";
import { Status, type Tone } from "../ui/Status";
import { Table } from "../ui/Table";
import { Charts } from "./Charts";
import { looksWorse, needsApproval, rolloutUrl, stateOf, stepOf, toneOf, useReplacements, waitOf } from "./marks";

const refreshMs = 2000;
const maxNames = 12;

export function RolloutPage({ group }: { group: string }) {
  const id = param("id");
  const query = useQuery([group, id], () => api.rollout(group, id), { refresh: versionOf(group) });
  const running = query.data?.rollout && !query.data.rollout.ended_revision;
  // The progress changes without a revision.
  useEffect(() => {
    const timer = running ? setInterval(query.reload, refreshMs) : undefined;
    return () => clearInterval(timer);
  }, [running]);
  return (
    <>
      <Loaded query={query}>
        {({ rollout, progress }) =>
          rollout ? (
            <Details group={group} rollout={rollout} progress={progress} />
          ) : (
            <Panel>
              <Empty title={id ? `The history has no rollout ${id}` : "No rollout yet"}>
                A rollout gives a change to a few data planes first, and reverts it if they fail. To stage every change, set a
                plan in the <a href={groupUrl(group, "/settings")}>settings</a>.
              </Empty>
            </Panel>
          )
        }
      </Loaded>
      <Command text={command("rollout status", ["-g", group])} />
    </>
  );
}

interface Props {
  group: string;
  rollout: Rollout;
  progress?: RolloutProgress;
}

function Details({ group, rollout, progress }: Props) {
  const { ended_revision: ended, reason, plan = {}, cohort = [], staged = [] } = rollout;
  const { replaces, replacedBy } = useReplacements(group, rollout);
  const [waits, worse] = [needsApproval(rollout, progress), looksWorse(rollout, progress)];
  const other = (id?: string) => id && <a href={rolloutUrl(group, id)}>Rollout {id}</a>;
  const planes = (ids: string[]) => <Some of={ids}>{(id) => <a href={dataPlaneUrl(group, id)}>{id}</a>}</Some>;
  return (
    <>
      <Banner tone={toneOf(rollout)}>
        <strong>
          Rollout {rollout.id} {ended ? `${stateOf(rollout)} in ${rev(ended)}` : `is ${stateOf(rollout)}`}, at {stepOf(rollout)}.
        </strong>{" "}
        {ended ? capitalize(reason ?? "") : <Waiting rollout={rollout} progress={progress} />}
      </Banner>
      {waits && worse && (
        <Banner tone="bad">
          <strong>The cohort looks worse.</strong> Abort the rollout, unless that is intended.
        </Banner>
      )}
      {waits && !worse && !plan.steps?.[rollout.step ?? 0]?.approve && (
        <Banner tone="warn">
          <strong>This step needs an approval.</strong> {capitalize(rollout.held ?? "")}
        </Banner>
      )}
      {progress?.offline && (
        <Banner tone="warn">
          {ended ? "Offline at the end" : "Offline"}: {planes(progress.offline)}. They keep what they have until they reconnect.
        </Banner>
      )}
      {!ended && <Controls key={rollout.id} group={group} rollout={rollout} progress={progress} />}
      <div class="columns">
        <Panel title="Change" actions={<a href={revisionUrl(group, rollout.id)}>Show the diff</a>}>
          <Facts
            of={{
              Message: rollout.message,
              Started: (
                <>
                  <Time at={rollout.started_at} /> by {rollout.author}
                </>
              ),
              Owner: rollout.owner && `${rollout.owner}, whose grant an approval needs`,
              Replaces: other(replaces),
              "Replaced by": other(replacedBy),
              Staged: staged.length > 0 && <Some of={staged.map((key) => titleOf(key))}>{(title) => title}</Some>,
              Plan: <code>{plan.text}</code>,
              Idle: rollout.idle_steps && `No traffic was checked in ${plural(rollout.idle_steps, "step")}`,
              Deadline: !ended && rollout.deadline && (
                <>
                  <Time at={rollout.deadline} />; it reverts unless the step has passed
                </>
              ),
              Cohort:
                cohort.length > 0 ? planes(cohort) : !ended && "None yet. The traffic before the first step is being counted.",
              Acknowledged: cohort.length > 0 && progress && `${number(progress.acked)} of ${number(progress.cohort)}`,
              Rest:
                !ended &&
                progress &&
                plural(progress.rest, "data plane") +
                  (progress.ineligible ? `, of which ${number(progress.ineligible)} cannot take part` : ""),
            }}
          />
        </Panel>
        <Panel title="Steps">
          <Steps rollout={rollout} progress={progress} />
        </Panel>
      </div>
      {progress?.changes && (
        <Panel title="What measures the change">
          <Changes progress={progress} />
        </Panel>
      )}
      {progress?.gates && (
        <>
          <Panel title={ended ? "Gates at the end" : "Gates of this step"}>
            <Gates rollout={rollout} gates={progress.gates} />
          </Panel>
          <Panel title="Cohort against rest, on all routes">
            <Charts points={progress.points ?? []} />
          </Panel>
        </>
      )}
    </>
  );
}

function Waiting({ rollout, progress }: Omit<Props, "group">) {
  if (!progress?.status) return <>No leader has looked at this step yet.</>;
  if (stateOf(rollout) === "paused") return <>It can still revert itself.</>;
  return progress.status === "paused" ? null : <>{capitalize(progress.status)}.</>;
}

/** Lists the first names, and counts the others. */
function Some({ of: names, children }: { of: string[]; children: (name: string) => ComponentChildren }) {
  return (
    <>
      {names.slice(0, maxNames).map((name, index) => [index > 0 && ", ", children(name)])}
      {names.length > maxNames && ` and ${number(names.length - maxNames)} more`}
    </>
  );
}

function Controls({ group, rollout, progress }: Props) {
  const [mayWrite, mayDelete] = [useCan("write", "*", group), useCan("delete", "*", group)];
  // The server decides who the author is; this only hides the button from one who has become a viewer.
  const kind = kindOf(rollout.staged?.[0] ?? {}) || "*";
  const [writesKind, deletesKind] = [useCan("write", kind, group), useCan("delete", kind, group)];
  const mayAbort = (mayWrite && mayDelete) || (rollout.author === caller.value?.name && (writesKind || deletesKind));
  const mayApprove = useCan("write", "*", group, rollout.owner);
  const [message, setMessage] = useState("");
  const { busy, error, run } = useAction();
  if (!mayWrite && !mayAbort) return null;
  const { id, step = 0, approved } = rollout;
  const send = (change: RolloutChange) =>
    run(() => api.changeRollout(group, { ...change, id, message, request_id: crypto.randomUUID() }).then(() => setMessage("")));
  const button = (title: string, onClick: () => unknown, style?: string) => (
    <button type="button" class={style} disabled={busy || Boolean(readOnly.value)} title={readOnly.value} onClick={onClick}>
      {title}
    </button>
  );
  const abort = () => confirm("Put the staged objects back on all data planes?") && send({ action: "ROLLOUT_ACTION_ABORT" });
  const worse = looksWorse(rollout, progress);
  // With the step, so that a late click does not approve the next one.
  const approve = () =>
    (!worse || confirm("The cohort looks worse. Approve the step anyway?")) && send({ action: "ROLLOUT_ACTION_APPROVE", step });
  return (
    <Panel>
      <div class="toolbar">
        <label>
          Reason{" "}
          <input value={message} placeholder="For the history" onInput={(event) => setMessage(event.currentTarget.value)} />
        </label>
        <div class="actions">
          {mayWrite &&
            (stateOf(rollout) === "paused"
              ? button("Resume", () => send({ action: "ROLLOUT_ACTION_RESUME" }))
              : button("Pause", () => send({ action: "ROLLOUT_ACTION_PAUSE" })))}
          {mayApprove && !approved && button(`Approve step ${step + 1}`, approve, worse ? undefined : "primary")}
          {mayAbort && button("Abort", abort, "danger")}
        </div>
      </div>
      <Failure error={error} />
    </Panel>
  );
}

function Steps({ rollout, progress }: Omit<Props, "group">) {
  const { step: current = 0, plan, ended_revision: ended } = rollout;
  const finished = stateOf(rollout) === "finished";
  // The finish gives the change to all.
  const steps: (RolloutStep & { index: number })[] = [...(plan?.steps ?? []), {}].map((step, index) => ({ ...step, index }));
  const state = (index: number) => {
    if (finished || index < current) return <Status tone="ok">done</Status>;
    if (index > current) return <span class="muted">{ended ? "not reached" : "pending"}</span>;
    const wait = stateOf(rollout) === "running" && waitOf(rollout, progress);
    return <Status tone={toneOf(rollout)}>{wait || stateOf(rollout)}</Status>;
  };
  return (
    <Table
      label="Steps"
      rows={steps}
      id={({ index }) => `${index}`}
      columns={[
        { title: "Step", cell: ({ index }) => (index + 1 < steps.length ? index + 1 : "Finish") },
        {
          title: "Data planes",
          class: "text",
          cell: ({ percent = 100, selector }) =>
            selector ? <Tags of={Object.entries(selector).map((label) => label.join("="))} /> : `${percent} %`,
        },
        {
          title: "Waits for",
          cell: ({ approve, hold }) => (approve ? "approval" : hold && duration(1000 * Number.parseFloat(hold))),
        },
        { title: "State", cell: ({ index }) => state(index) },
      ]}
    />
  );
}

const gateTitles: Record<string, string> = {
  errors: "Failed requests",
  denied: "Denied requests",
  latency: "Slow requests",
  refused: "Other refusals",
  volume: "Missing requests",
  dependencies: "Failing dependencies",
};
/** Any other result, such as too little traffic or the need of an approval, is a warning. */
const gateTones: Record<string, Tone> = { pass: "ok", fail: "bad", off: "off" };

const classes: Record<string, [Tone, string]> = {
  CHANGE_EVIDENCE_NO_EFFECT: ["ok", "no effect"],
  CHANGE_EVIDENCE_MEASURED: ["ok", "measured"],
};

function Changes({ progress: { changes = [], omitted_changes: omitted } }: { progress: RolloutProgress }) {
  return (
    <>
      <Table
        label="Staged objects"
        rows={changes}
        id={({ key }) => `${key?.kind}/${key?.id}`}
        columns={[
          { title: "Object", class: "wraps", cell: ({ key = {} }) => titleOf(key) },
          {
            title: "Evidence",
            cell: ({ evidence = "" }) => {
              const [tone, text] = classes[evidence] ?? ["warn", "unmeasured"];
              return <Status tone={tone}>{text}</Status>;
            },
          },
          { title: "Detail", class: "wraps", cell: ({ detail = "" }) => capitalize(detail) },
        ]}
      />
      {omitted ? <p class="muted">And {number(omitted)} more.</p> : null}
    </>
  );
}

function Gates({ rollout: { plan = {} }, gates }: { rollout: Rollout; gates: RolloutGate[] }) {
  const margins: Record<string, unknown> = { errors: plan.errors, denied: plan.denied, latency: plan.latency };
  // The gate volume counts the expected requests, not those that came.
  const side = (name: unknown, share: unknown, requests?: string) =>
    name === "dependencies" ? (
      `${Math.round(Number(share ?? 0) * Number(requests ?? 0))} of ${plural(Number(requests ?? 0), "data plane")}`
    ) : requests ? (
      `${(100 * Number(share ?? 0)).toFixed(1)} % of ${number(Number(requests))}${name === "volume" ? " missing" : ""}`
    ) : (
      <span class="muted">No requests</span>
    );
  return (
    <Table
      label="Gates"
      rows={gates}
      id={({ name = "" }) => name}
      columns={[
        { title: "Gate", class: "wraps", cell: ({ name = "" }) => gateTitles[name] ?? name },
        {
          title: "Result",
          class: "wraps",
          cell: ({ result = "" }) => <Status tone={gateTones[result] ?? "warn"}>{result}</Status>,
        },
        { title: "Route", class: "optional", cell: ({ route }) => (route === "*" ? "All" : (route ?? "None")) },
        { title: "Cohort", class: "wraps", cell: (gate) => side(gate.name, gate.cohort_share, gate.cohort_requests) },
        { title: "Rest", class: "wraps", cell: (gate) => side(gate.name, gate.rest_share, gate.rest_requests) },
        { title: "Allowed excess", class: "optional", cell: ({ name = "" }) => (margins[name] ? `${margins[name]} points` : "") },
      ]}
    />
  );
}
