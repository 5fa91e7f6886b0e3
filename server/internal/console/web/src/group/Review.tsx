// Every change of objects passes through here: a dry run, its diff, and only then the real request.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useAction, useCan } from "../api/hooks";
import { Code, hasCode, isUncertain } from "../api/http";
import type { CommitRequest, CommitResponse, Group, ResourceChange } from "../api/types";
import { enumWord, number, plural } from "../format";
import { Field, Form } from "../ui/Form";
import { Banner, Empty, Failure, Loading, Panel, Warnings } from "../ui/Page";
import { connectedOf } from "../ui/Status";
import { Changes } from "./Changes";
import { afterDeliveries, pastDeliveries } from "./deliveries";
import { summaryOf } from "./state";

export type SendOptions = Pick<CommitRequest, "dry_run" | "message" | "request_id" | "expected_revision" | "now" | "rollout">;

interface Props {
  group: string;
  title: string;
  submit: string;
  danger?: boolean;
  /** Set if the effect depends on the whole group, which then must not change after the dry run. */
  wholeGroup?: boolean;
  /** Offers no emergency fix: a rollback is never staged, and a promotion would keep values that the abort discards. */
  unstaged?: boolean;
  /** The label of a box that must be checked before publishing. */
  consent?: string;
  send: (options: SendOptions) => Promise<CommitResponse>;
  onCancel: () => void;
  onDone: (response: CommitResponse) => void;
  /** Called when publishing has failed in a way that leaves its outcome unknown. */
  onUncertain?: () => void;
  /** Shown above the warnings and the changes. */
  children?: ComponentChildren;
}

/** Returns what a review depends on and no precondition covers: a restore reuses revisions, and a plan has none. */
const basisOf = (group?: Group) => `${group?.epoch} ${group?.rollout}`;

/** Returns the id of the group's rollout, unless it has ended. */
async function runningRollout(group: string) {
  const { rollout } = await api.rollout(group);
  return rollout?.ended_revision ? undefined : rollout?.id;
}

/** Counts the changes by result, because a long list shows only its first ones. */
function Totals({ changes }: { changes: ResourceChange[] }) {
  const results = changes.map((change) => enumWord(change.result, "CHANGE_RESULT_"));
  return (
    <p class="toolbar">
      {[...new Set(results)].sort().map((result) => (
        <span key={result} class={`tag ${result}`}>
          {number(results.filter((other) => other === result).length)} {result}
        </span>
      ))}
    </p>
  );
}

export function Review({
  group,
  title,
  submit,
  danger,
  wholeGroup,
  unstaged,
  consent,
  send,
  onCancel,
  onDone,
  onUncertain,
  children,
}: Props) {
  // The request id makes a second click safe when the outcome of the first is unknown.
  const [plan, setPlan] = useState<CommitResponse & { requestId: string; group?: Group; aborts?: string; replaces?: string }>();
  // An emergency fix, as with --now.
  const [now, setNow] = useState(false);
  const [mayWrite, mayDelete] = [useCan("write", "*", group), useCan("delete", "*", group)];
  const [overtaken, setOvertaken] = useState(false);
  const [message, setMessage] = useState<string>();
  const planning = useAction();
  const element = useRef<HTMLDivElement>(null);

  const dryRun = (urgent = now) =>
    planning.run(async () => {
      setPlan(undefined);
      const read = await api.getGroup(group);
      const running = urgent || read.group?.rollout ? await runningRollout(group) : undefined;
      const result = await send({ dry_run: true, now: urgent || undefined });
      const ends = urgent ? { aborts: running } : { replaces: result.rollout && running };
      setPlan({ ...result, ...read, ...ends, requestId: crypto.randomUUID() });
    });
  useLayoutEffect(() => {
    const review = element.current;
    review?.focus();
    dryRun();
    return () => {
      // The keyboard continues from here, not from the top of the page.
      if (document.activeElement === document.body || review?.contains(document.activeElement))
        document.querySelector("main")?.focus({ preventScroll: true });
    };
  }, []);

  async function publish(message?: string) {
    const reviewed = wholeGroup ? (plan?.revision ?? "0") : undefined;
    // With a plan of its own, a change that was reviewed as a rollout cannot reach all data planes.
    const rollout = plan?.rollout ? plan.group?.rollout : undefined;
    const sendAt = (expected_revision?: string) =>
      send({ message, request_id: plan?.requestId, expected_revision, rollout, now: now || undefined });
    const abort = plan?.aborts ? `Abort rollout ${plan.aborts}, and change` : "Change";
    if (now && !confirm(`${abort} all data planes at once?`)) return;
    try {
      // A rollout that started since must not be aborted unseen. One that ended may have been aborted by a first click.
      const running = now ? await runningRollout(group) : undefined;
      if (basisOf((await api.getGroup(group)).group) === basisOf(plan?.group) && (!running || running === plan?.aborts))
        return onDone(await pastDeliveries(reviewed, sendAt, (base) => afterDeliveries(group, base)));
    } catch (error) {
      if (isUncertain(error)) onUncertain?.();
      if (!hasCode(error, Code.Aborted)) throw error;
    }
    setMessage(message);
    setOvertaken(true);
    await dryRun();
  }

  const changes = plan?.changes?.filter((change) => change.result !== "CHANGE_RESULT_UNCHANGED") ?? [];
  const effect = plan?.rollout
    ? `starts a rollout with the plan ${plan.group?.rollout}`
    : `reaches ${plural(connectedOf(summaryOf(group)?.data_planes), "connected data plane")}`;
  const summary = summaryOf(group);
  const offersNow =
    !unstaged &&
    mayWrite &&
    mayDelete &&
    Boolean(now || summary?.rollout || plan?.rollout || (planning.error && summary?.group?.rollout));
  return (
    <div ref={element} tabIndex={-1}>
      <Panel
        title={title}
        actions={
          <button type="button" onClick={onCancel}>
            Cancel
          </button>
        }
      >
        {overtaken && (
          <Banner tone="warn">Somebody changed the group after your review, so nothing was published. Review it again.</Banner>
        )}
        <Failure
          error={planning.error}
          actions={
            <button type="button" onClick={() => dryRun()}>
              Retry
            </button>
          }
        />
        {offersNow && (
          <label class="toolbar">
            <input
              type="checkbox"
              checked={now}
              disabled={planning.busy}
              onChange={({ currentTarget: { checked } }) => {
                setNow(checked);
                dryRun(checked);
              }}
            />
            Emergency fix: abort a running rollout, and change all data planes at once
          </label>
        )}
        {plan?.aborts && (
          <Banner tone="warn">
            This aborts rollout {plan.aborts}. An object that you publish keeps the staged changes that its text has; the others
            return to their stable versions.
          </Banner>
        )}
        {plan?.replaces && (
          <Banner tone="warn">
            This replaces your rollout {plan.replaces}. The new one begins at the first step, without its approvals.
          </Banner>
        )}
        {planning.busy && <Loading />}
        {plan && children}
        <Warnings of={plan?.warnings} />
        {plan && changes.length === 0 && <Empty title="Nothing would change" />}
        {changes.length > 0 && (
          <>
            {changes.length > 1 && <Totals changes={changes} />}
            <Changes group={group} changes={changes} />
            <Form submit={submit} danger={danger || now} onSubmit={({ message }) => publish(message)}>
              {consent && <Field label={consent} name="consent" type="checkbox" required />}
              <Field
                label="Message"
                name="message"
                initial={message}
                placeholder="Why this change?"
                hint={`Changes ${plural(changes.length, "object")} and ${effect}.`}
              />
            </Form>
          </>
        )}
      </Panel>
    </div>
  );
}
