// Every change of objects passes through here: a dry run, its diff, and only then the real request.
import { useEffect, useRef, useState } from "preact/hooks";
import { useAction } from "../api/hooks";
import { Code, hasCode } from "../api/http";
import type { CommitRequest, CommitResponse } from "../api/types";
import { plural } from "../format";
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

export function Review({ group, title, submit, danger, wholeGroup, send, onCancel, onDone }: Props) {
  // The request id makes a second click safe when the outcome of the first is unknown.
  const [plan, setPlan] = useState<CommitResponse & { requestId: string }>();
  const [overtaken, setOvertaken] = useState(false);
  const planning = useAction();
  const element = useRef<HTMLDivElement>(null);

  const dryRun = () =>
    planning.run(async () => {
      setPlan(undefined);
      setPlan({ ...(await send({ dry_run: true })), requestId: crypto.randomUUID() });
    });
  useEffect(() => {
    element.current?.focus();
    dryRun();
  }, []);

  async function publish(message?: string) {
    const expected_revision = wholeGroup ? (plan?.revision ?? "0") : undefined;
    try {
      onDone(await send({ message, request_id: plan?.requestId, expected_revision }));
    } catch (error) {
      if (!hasCode(error, Code.Aborted)) throw error;
      setOvertaken(true);
      await dryRun();
    }
  }

  const changes = plan?.changes?.filter((change) => change.result !== "CHANGE_RESULT_UNCHANGED") ?? [];
  const summary = summaryOf(group);
  const effect = plan?.rollout
    ? `starts a rollout with the plan ${summary?.group?.rollout}`
    : `reaches ${plural(connectedOf(summary?.data_planes), "connected data plane")}`;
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
        <Failure error={planning.error} />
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
            <Changes group={group} changes={changes} />
            <Form submit={submit} danger={danger} onSubmit={({ message }) => publish(message)}>
              <Field
                label="Message"
                name="message"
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
