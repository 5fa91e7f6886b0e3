// The review of a promotion. Each dry run plans anew, and publishing sends the plan that is shown.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { ApiError } from "../api/http";
import type { CommitRequest, Promotion, PromotionProblem, PromotionRequest } from "../api/types";
import { number, rev } from "../format";
import { afterDeliveries, pastDeliveries } from "../group/deliveries";
import { Review, type SendOptions } from "../group/Review";
import { summaryOf } from "../group/state";
import { few, keyOf, nameOf, titleOf } from "../objects";
import { rolloutUrl } from "../rollout/marks";
import { navigate, objectUrl } from "../router";
import { Facts } from "../ui/Page";
import { nameOfGroup } from "./links";
import { fieldName } from "./questions";

export const problemText = ({ key = {}, path = "", message }: PromotionProblem) => `${titleOf(key)}: ${path} ${message}`;

/** Replaces the position of a change in a field with its object, because the user has not seen the transaction. */
function locate({ changes = [] }: CommitRequest, field = "") {
  const [, index, path = ""] = /^changes\[(\d+)\]\.put\.[a-z_]+\.?(.*)$/s.exec(field) ?? [];
  const put = changes[Number(index)]?.put;
  if (!put) return { field };
  return { field: fieldName(keyOf(put), path), field_display_name: `${titleOf(keyOf(put), nameOf(put))}${path && `.${path}`}` };
}

/** Plans a promotion, and makes its dry run. The problems of both have the fields of `fieldName`. */
export async function dryRun(target: string, request: PromotionRequest) {
  const plan = await api.planPromotion(target, request);
  const { commit, problems = [], warnings = [] } = plan;
  if (!commit)
    throw new ApiError(
      {},
      problems.map(({ key, path, message }) => ({ field: fieldName(key, path), message })),
    );
  const result = await api.commit(target, { ...commit, dry_run: true }).catch((error) => {
    if (!(error instanceof ApiError) || error.problems.length === 0) throw error;
    throw new ApiError(
      {},
      error.problems.map((problem) => ({ ...problem, field: locate(commit, problem.field).field })),
    );
  });
  const further = (result.warnings ?? [])
    .map((warning) => ({ ...warning, ...locate(commit, warning.field) }))
    .filter(({ field, message }) => !warnings.some((other) => other.field === field && other.message === message));
  return { plan, result: { ...result, warnings: [...warnings, ...further] } };
}

export function PromotionReview({
  target,
  request,
  onCancel,
}: {
  target: string;
  request: PromotionRequest;
  onCancel: () => void;
}) {
  const [plan, setPlan] = useState<Promotion>({});

  async function send({ dry_run, message, request_id, rollout }: SendOptions) {
    if (dry_run) {
      const run = await dryRun(target, request);
      setPlan(run.plan);
      return run.result;
    }
    const { commit = {}, target_revision: read = "0" } = plan;
    const noted = { ...commit, request_id, rollout, message: [commit.message, message].filter(Boolean).join(": ") };
    // After deliveries the objects have other revisions, but nothing else has changed in the group.
    const sendAt = (revision?: string) =>
      api.commit(target, revision === read ? noted : { ...noted, expected_revision: revision, preconditions: undefined });
    return pastDeliveries(read, sendAt, (base) => afterDeliveries(target, base));
  }

  const rolloutPlan = summaryOf(target)?.group?.rollout;
  return (
    <Review
      group={target}
      title={`Review for ${nameOfGroup(target)}`}
      submit="Publish"
      unstaged
      send={send}
      onCancel={onCancel}
      onDone={({ rollout }) => navigate(rollout ? rolloutUrl(target, rollout) : objectUrl(target, request.key ?? {}))}
    >
      <Facts
        of={{
          From: `${nameOfGroup(request.source)} ${rev(plan.source_revision)}`,
          "Rollout plan": rolloutPlan ?? "None: all data planes change at once, and nothing checks their traffic.",
          "Not copied": "Consumers, credentials and certificates. The target needs its own.",
          "Still different": plan.differences && <Differences plan={plan} source={request.source} target={target} />,
        }}
      />
    </Review>
  );
}

const listed = 10;

function Differences({
  plan: { differences = [], difference_count = 0 },
  source,
  target,
}: {
  plan: Promotion;
  source?: string;
  target: string;
}) {
  return (
    <>
      {differences.slice(0, listed).map(({ key = {}, state, fields, selected }) => (
        <div key={fieldName(key)}>
          {titleOf(key)}{" "}
          {state === "differs"
            ? `differs in ${few(fields)}`
            : `is only in ${nameOfGroup(state === "only_in_source" ? source : target)}`}
          {selected && ", and stays"}
        </div>
      ))}
      {difference_count > listed && <div class="muted">and {number(difference_count - listed)} more</div>}
    </>
  );
}
