// Undoing one revision, and nothing later.
import { useRef, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { ApiError, Code, hasCode } from "../api/http";
import type { CommitResponse, RevertOffer, Revision } from "../api/types";
import { command, rev } from "../format";
import { groupUrl, navigate, param, revisionUrl } from "../router";
import { Banner, Command, Empty, Loaded, Panel, useTitle } from "../ui/Page";
import { Review, type SendOptions } from "./Review";
import { checksOf, Origin, previous, RollbackLink, revisionOf, UndoLink, useMayRollBack } from "./revisions";
import { summaryOf } from "./state";

const effective = ({ changes = [] }: CommitResponse = {}) => changes.filter(({ result }) => result !== "CHANGE_RESULT_UNCHANGED");

/** Returns what must not differ between a review and its publication. The history decides what the objects become. */
const reviewedPart = (plan: CommitResponse = {}) =>
  JSON.stringify([effective(plan).map(({ key, result, before }) => [key, result, before]), plan.warnings]);

export function Undo({ group }: { group: string }) {
  const revision = param("revision") ?? "";
  const title = `Undo ${rev(revision)}`;
  useTitle(title);
  async function load() {
    if (!/^[1-9]\d{0,15}$/.test(revision)) return {};
    // This read is not stale, so the server then knows a revision that another one has just made.
    const made = await revisionOf(group, revision, false);
    return { made, offer: (await api.checkRollbacks(group, [revision])).reverts?.[revision] };
  }
  const query = useQuery([group, revision], load);
  const back = <a href={groupUrl(group, "/history")}>Go to the history</a>;
  return (
    <Loaded query={query}>
      {({ made, offer }) =>
        made && offer && !offer.refusal ? (
          <Undoing key={revision} group={group} title={title} made={made} offer={offer} />
        ) : (
          <Panel title={title}>
            <Empty title={made ? `You cannot undo ${rev(revision)}` : "The history has no such revision"} action={back}>
              {made ? offer?.refusal && `Reason: ${offer.refusal}.` : "A group keeps only its last revisions."}
            </Empty>
          </Panel>
        )
      }
    </Loaded>
  );
}

function Undoing({ group, title, made, offer: { owner } }: { group: string; title: string; made: Revision; offer: RevertOffer }) {
  const { revision = "" } = made;
  const [outcome, setOutcome] = useState<{ plan?: CommitResponse; error?: unknown }>({});
  /** The id of the last real request. Its repetition must reach the server, which knows whether it was committed. */
  const sent = useRef<string>(undefined);
  const dryRun = async () => (await api.revert(group, { revision, owner, dry_run: true })).commit ?? {};

  async function send({ dry_run, message, request_id }: SendOptions) {
    if (dry_run) {
      setOutcome({});
      const plan = await dryRun().catch((error) => {
        setOutcome({ error });
        throw error;
      });
      setOutcome({ plan });
      return plan;
    }
    // A revert expects no revision, so that other changes of a busy group cannot delay it.
    if (sent.current !== request_id) {
      const now = await dryRun().catch((error) => (isRefusal(error) ? undefined : Promise.reject(error)));
      if (reviewedPart(now) !== reviewedPart(outcome.plan)) throw new ApiError({ code: Code.Aborted });
    }
    sent.current = request_id;
    const changes = effective(outcome.plan).map(({ key, result }) => ({ key: { kind: key?.kind, id: key?.id }, result }));
    return (await api.revert(group, { revision, owner, changes, message, request_id })).commit ?? {};
  }

  const done = outcome.plan && effective(outcome.plan).length === 0;
  const toHistory = () => navigate(groupUrl(group, "/history"));
  return (
    <>
      <Panel>
        <div class="form">
          <p>
            <a href={revisionUrl(group, revision)}>{rev(revision)}</a> <Origin of={made} />
          </p>
          <p class="muted">
            Only this revision is undone{owner && `, in the name of the owner ${owner}`}, on all data planes at once. Later
            changes stay, and so do consumers, credentials and renewed certificates.
          </p>
        </div>
      </Panel>
      {summaryOf(group)?.rollout?.id === revision && <Banner tone="warn">This aborts rollout {revision}.</Banner>}
      <Review group={group} title={title} submit="Undo" danger unstaged send={send} onCancel={toHistory} onDone={toHistory} />
      {(done || isRefusal(outcome.error)) && <WaysOn group={group} made={made} owner={owner} error={outcome.error} />}
      <Command text={command("revert", rev(revision), ["-g", group], ["--owner", owner])} />
    </>
  );
}

/** Reports whether the server has judged a revert, so that asking again would not help. */
const isRefusal = (error: unknown) =>
  [Code.InvalidArgument, Code.FailedPrecondition, Code.OutOfRange].some((code) => hasCode(error, code));

/** Says what else can be done about a revision that is refused, or that has nothing to undo. */
function WaysOn({ group, made, owner, error }: { group: string; made: Revision; owner?: string; error?: unknown }) {
  const { revision = "", rollout } = made;
  const later = (error instanceof ApiError && error.metadata.later_revisions?.split(" ")) || [];
  const start = made.changes ? undefined : rollout?.rollout?.id;
  const others = start && start !== revision ? [start] : later;
  const before = previous(revision);
  const checks = useQuery([group, before, others], () => checksOf(group, [before, ...others])).data;
  const mayRollBack = useMayRollBack(group, owner) && before !== "0" && checks && !checks.refusals?.[before];
  const running = summaryOf(group)?.rollout;
  return (
    <Panel title="What you can do">
      <div class="form">
        {!error && (
          <p>
            This revision is already undone, or changed only what stays. Change a consumer, a credential or a certificate on its
            page, under <a href={groupUrl(group)}>Objects</a>.
          </p>
        )}
        {others.map((other) => (
          <p key={other}>
            <a href={revisionUrl(group, other)}>{rev(other)}</a>{" "}
            {other === start
              ? "has the changes of this rollout."
              : "changed the same objects later. Undo the newest change first."}{" "}
            <UndoLink group={group} revision={other} offer={checks?.reverts?.[other]} named />
          </p>
        ))}
        {error !== undefined && running && (
          <p>
            An object that <a href={groupUrl(group, "/rollout")}>rollout {running.id}</a> stages cannot be undone until that ends.
          </p>
        )}
        {error !== undefined && made.changes && (
          <p>
            See <a href={revisionUrl(group, revision)}>what {rev(revision)} changed</a>, and edit the objects as they should be.
          </p>
        )}
        {error !== undefined && made.changes && mayRollBack && (
          <p>
            <RollbackLink group={group} to={before} owner={owner} />, which also undoes all later changes.
          </p>
        )}
      </div>
    </Panel>
  );
}
