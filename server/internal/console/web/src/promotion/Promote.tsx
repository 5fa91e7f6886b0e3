// Publishing an object to another group: the target, and the values that it lacks.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { ApiError } from "../api/http";
import type { PromotionRequest, ResourceKey } from "../api/types";
import { command, listItem } from "../format";
import { versionOf } from "../group/state";
import { keyFrom, titleOf } from "../objects";
import { objectUrl, param, setParams } from "../router";
import { Field, Form, type Values } from "../ui/Form";
import { Banner, Command, Empty, Failure, Loaded, Loading, Panel } from "../ui/Page";
import { nameOfGroup, useTargets } from "./links";
import { dryRun, PromotionReview, problemText } from "./PromotionReview";
import { givenOf, type Question, questionsOf } from "./questions";

export function Promote({ group }: { group: string }) {
  const [kind, id] = [param("kind"), param("id")];
  if (!kind || !id) return <Empty title="No object is chosen">Open a service, and choose “Publish to…”.</Empty>;
  return <Targets key={`${kind}/${id}`} group={group} of={keyFrom(kind, id)} />;
}

function Targets({ group, of }: { group: string; of: ResourceKey }) {
  return (
    <Loaded query={useTargets(group, of)}>
      {({ groups, owner, key = of }) =>
        groups ? (
          <PromotionForm source={group} of={key} owner={owner} targets={groups} />
        ) : (
          <Empty title={`You cannot publish ${titleOf(key)} to another group`}>
            That needs a role that can write it there. Only services, routes, plugin configs, global rules and custom plugins are
            copied.
          </Empty>
        )
      }
    </Loaded>
  );
}

const formats: Record<Question["type"], string> = {
  nodes: "HOST:PORT, separated by commas.",
  list: "Separated by commas.",
  text: "",
  secret: "The target's own secret, or a reference to it.",
  json: "As JSON.",
};

interface Props {
  source: string;
  of: ResourceKey;
  owner?: string;
  targets: string[];
}

function PromotionForm({ source, of: key, owner, targets }: Props) {
  const target = targets.find((id) => id === param("to")) ?? "";
  const request: PromotionRequest = { source, key, owner };
  const first = useQuery([target], async () => (target ? api.planPromotion(target, request) : {}), {
    refresh: [versionOf(source), versionOf(target)],
  });
  const { questions, others } = questionsOf(first.data ?? {}, key);
  // A review belongs to the input from which it was made.
  const [edits, setEdits] = useState(0);
  const [reviewed, setReviewed] = useState<{ target: string; edits: number; request: PromotionRequest }>();

  async function check(values: Values) {
    setReviewed(undefined);
    const whole = { ...request, given: givenOf(questions, values) };
    // The review shows the other errors.
    await dryRun(target, whole).catch((error) => {
      if (error instanceof ApiError && error.problems.length > 0) throw error;
    });
    setReviewed({ target, edits, request: whole });
  }

  const fieldOf = (path: string) =>
    questions.find(({ name }) => path.startsWith(name) && /^($|[.[])/.test(path.slice(name.length)))?.name;
  const needsFile = questions.length > 0 || others.some(({ missing }) => missing);
  return (
    <>
      <Panel
        title={`Publish ${titleOf(key)} to another group`}
        actions={
          <a class="button" href={objectUrl(source, key)}>
            Back to the object
          </a>
        }
      >
        <p class="toolbar muted">
          {key.kind === "KIND_SERVICE" && "Its routes are copied too. "}
          The target keeps its own hosts, nodes and secrets.
        </p>
        <Form
          submit="Review changes"
          onSubmit={check}
          fieldOf={fieldOf}
          onChange={({ target: to }) => {
            setEdits(edits + 1);
            if (to !== target) setParams({ to: to || undefined });
          }}
        >
          <Field
            label="Target group"
            name="target"
            required
            initial={target}
            options={[["", "Choose a group"], ...targets.map((id): [string, string] => [id, nameOfGroup(id)])]}
          />
          {target && !first.data && !first.error && <Loading />}
          <Failure error={first.error} />
          {questions.length > 0 && <p>The target has no values for these yet:</p>}
          {questions.map(({ name, label, type, example }) => (
            <Field
              key={`${target} ${name}`}
              label={label}
              name={name}
              required
              type={type === "secret" ? "password" : type === "json" ? "lines" : "text"}
              hint={`${formats[type]} ${example ? `In ${nameOfGroup(source)}: ${example}` : ""}`.trim()}
            />
          ))}
          {others.length > 0 && (
            <Banner tone="bad">
              {others.map((problem) => (
                <div key={problemText(problem)}>{problemText(problem)}</div>
              ))}
              {others.some(({ missing }) => missing) &&
                "This form cannot ask for these values. Create the object in the target first, or write it in a file for the command below."}
            </Banner>
          )}
        </Form>
      </Panel>
      {reviewed?.target === target && reviewed.edits === edits && (
        <PromotionReview target={target} request={reviewed.request} onCancel={() => setReviewed(undefined)} />
      )}
      <Command
        text={command(
          "promote",
          ["--from", source],
          ["--to", target || "GROUP"],
          ["--only", listItem(titleOf(key))],
          ["--owner", owner],
          ["-f", needsFile ? "FILE" : undefined],
        )}
      />
    </>
  );
}
