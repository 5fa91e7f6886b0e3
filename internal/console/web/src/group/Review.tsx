// Every change of objects passes through here: a dry run, its diff, and only then the real request.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useAction } from "../api/hooks";
import { Code, hasCode } from "../api/http";
import type { CommitRequest, CommitResponse, Group, ResourceChange } from "../api/types";
import { enumWord, number, plural } from "../format";
import { Field, Form } from "../ui/Form";
import { Banner, Empty, Failure, Loading, Panel } from "../ui/Page";
import { connectedOf } from "../ui/Status";
import { Changes } from "./Changes";
import { summaryOf } from "./state";

export type SendOptions = Pick<CommitRequest, "dry_run" | "message" | "request_id" | "expected_revision">;

interface Props {
  group: string;
  title: string;
  submit: string;
  danger?: boolean;
  /** Set if the effect depends on the whole group, which then must not change after the dry run. */
  wholeGroup?: boolean;
  send: (options: SendOptions) => Promise<CommitResponse>;
  onCancel: () => void;
  onDone: (response: CommitResponse) => void;
}

/** Returns what a review depends on and no precondition covers: a restore reuses revisions, and a plan has none. */
const basisOf = (group?: Group) => `${group?.epoch} ${group?.rollout}`;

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

export function Review({ group, title, submit, danger, wholeGroup, send, onCancel, onDone }: Props) {
  // The request id makes a second click safe when the outcome of the first is unknown.
  const [plan, setPlan] = useState<CommitResponse & { requestId: string; group?: Group }>();
  const [overtaken, setOvertaken] = useState(false);
  const [message, setMessage] = useState<string>();
  const planning = useAction();
  const element = useRef<HTMLDivElement>(null);

  const dryRun = () =>
    planning.run(async () => {
      setPlan(undefined);
      const read = await api.getGroup(group);
      setPlan({ ...(await send({ dry_run: true })), ...read, requestId: crypto.randomUUID() });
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
    const expected_revision = wholeGroup ? (plan?.revision ?? "0") : undefined;
    try {
      if (basisOf((await api.getGroup(group)).group) === basisOf(plan?.group))
        return onDone(await send({ message, request_id: plan?.requestId, expected_revision }));
    } catch (error) {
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
            <button type="button" onClick={dryRun}>
              Retry
            </button>
          }
        />
        {planning.busy && <Loading />}
        {plan?.warnings?.map(({ field = "", message, hint }) => (
          <Banner key={`${field} ${message}`} tone="warn">
            {field && <code>{field.replace(/^changes\[\d+\]\.put\./, "")}: </code>}
            {message} {hint && `(${hint})`}
          </Banner>
        ))}
        {plan && changes.length === 0 && <Empty title="Nothing would change" />}
        {changes.length > 0 && (
          <>
            {changes.length > 1 && <Totals changes={changes} />}
            <Changes group={group} changes={changes} />
            <Form submit={submit} danger={danger} onSubmit={({ message }) => publish(message)}>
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
