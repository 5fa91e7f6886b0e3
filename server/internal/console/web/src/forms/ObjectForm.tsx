// What the forms for objects share. A form only writes a file's text, which then goes the way of the editor's.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import * as api from "../api/calls";
import { ApiError, Code, hasCode } from "../api/http";
import type { CommitResponse, ResourceKey } from "../api/types";
import { command } from "../format";
import { commitChanges, type Editing } from "../group/commit";
import { Draft } from "../group/Draft";
import { Published } from "../group/Published";
import { Review, type SendOptions } from "../group/Review";
import { ObjectLink } from "../objects/ObjectLink";
import { useUnsaved } from "../router";
import { Form, fieldError, type Values } from "../ui/Form";
import { Command, Loading, Panel, useTitle } from "../ui/Page";

export interface Proposal {
  /** The content of a file, as `muster apply` reads it. */
  file: object;
  /** The stored object that the file replaces. */
  editing?: Editing;
}

type Text = { text: string; editing?: Editing };

export interface Outcome {
  /** The objects that were published. */
  keys: ResourceKey[];
  /** Their text. The editor may have changed what the form wrote. */
  text: string;
}

interface Props {
  group: string;
  title: string;
  /** See useRestriction. */
  restriction?: string;
  /** It also serves the editor, and so gets required fields that are empty. It gives those an example, or throws a fieldError. */
  propose: (values: Values) => Promise<Proposal>;
  /** The form's fields, by the first part of the objects' fields. That of `id` shows that an object exists already. */
  fields: Record<string, string>;
  onChange?: (values: Values) => void;
  /** Shown above the form. */
  tabs?: ComponentChildren;
  /** Shown after publishing. */
  result?: (outcome: Outcome) => ComponentChildren;
  /** Shown once it is unknown whether a text was published. */
  uncertain?: (text: string) => ComponentChildren;
  children: ComponentChildren;
}

/** Checks a text and commits its objects. It throws an ApiError with the problems of their fields. */
export async function sendText(group: string, { text, editing }: Text, options: SendOptions): Promise<CommitResponse> {
  const { changes, problems = [] } = await api.checkText(group, text);
  if (changes) return commitChanges(group, changes, options, editing);
  throw new ApiError(
    { message: "The form declares no object." },
    problems.filter(({ warning }) => !warning),
  );
}

export async function textOf({ file, editing }: Proposal): Promise<Text> {
  const { toYaml } = await import("./yaml");
  return { text: toYaml(file), editing };
}

export function ObjectForm(props: Props) {
  const { group, title, restriction, result, uncertain } = props;
  const [carried, setCarried] = useState<Text>();
  const [text, setText] = useState("");
  const [done, setDone] = useState<{ response: CommitResponse; text: string }>();
  const [unconfirmed, setUnconfirmed] = useState<string>();
  useTitle(title);
  function edit(written: Text) {
    setCarried(written);
    setText(written.text);
  }
  if (done) return <Result group={group} {...done} result={result} />;
  return (
    <>
      {carried ? (
        <Draft
          group={group}
          title={title}
          editing={carried.editing}
          original={carried.editing?.base.text ?? ""}
          text={text}
          onInput={setText}
          restriction={restriction}
          onPublished={(response) => setDone({ response, text })}
          onUncertain={() => setUnconfirmed(text)}
        />
      ) : (
        <Filling
          {...props}
          onEdit={edit}
          onPublished={(response, text) => setDone({ response, text })}
          onUncertain={setUnconfirmed}
        />
      )}
      {unconfirmed && uncertain?.(unconfirmed)}
      <Command text={command("apply -f FILE", ["-g", group])} />
    </>
  );
}

interface FillingProps extends Props {
  onEdit: (text: Text) => void;
  onPublished: (response: CommitResponse, text: string) => void;
  onUncertain: (text: string) => void;
}

function Filling(props: FillingProps) {
  const { group, title, restriction, propose, fields, onChange, tabs, children, onEdit, onPublished, onUncertain } = props;
  const [edits, setEdits] = useState(0);
  const [reviewed, setReviewed] = useState<Text & { edits: number }>();
  useUnsaved(edits > 0);

  async function review(values: Values) {
    setReviewed(undefined);
    const written = await textOf(await propose(values));
    try {
      await sendText(group, written, { dry_run: true });
    } catch (error) {
      if (hasCode(error, Code.Aborted) && !written.editing) throw fieldError("id", "This exists already in the group.");
      // The review has the remedies for other refusals, such as the emergency fix during a rollout.
      if (!hasCode(error, Code.FailedPrecondition) || (error as ApiError).problems.length > 0) throw error;
    }
    setReviewed({ ...written, edits });
  }
  const edit = async (values: Values) => onEdit(await textOf(await propose(values)));
  const fieldOf = (path: string) => {
    const [first = ""] = path.replace(/^changes\[\d+\]\.put\.\w+\.?/, "").split(/[.[]/);
    return Object.hasOwn(fields, first) ? fields[first] : undefined;
  };

  if (restriction === undefined && edits === 0) return <Loading />;
  return (
    <>
      <Panel title={title} actions={tabs}>
        {restriction && <p class="toolbar muted">Read-only. {restriction}</p>}
        <Form
          submit={restriction ? undefined : "Review changes"}
          disabled={restriction !== ""}
          fieldOf={fieldOf}
          secondary={restriction ? undefined : { label: "Edit as YAML", run: edit }}
          onChange={(values) => {
            setEdits((count) => count + 1);
            onChange?.(values);
          }}
          onSubmit={review}
        >
          {children}
        </Form>
      </Panel>
      {reviewed?.edits === edits && (
        <Review
          group={group}
          title="Review"
          submit="Publish"
          send={(options) => sendText(group, reviewed, options)}
          onCancel={() => setReviewed(undefined)}
          onDone={(response) => onPublished(response, reviewed.text)}
          onUncertain={() => onUncertain(reviewed.text)}
        />
      )}
    </>
  );
}

function Result({ group, response, text, result }: Pick<Props, "group" | "result"> & { response: CommitResponse; text: string }) {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => element.current?.focus(), []);
  const keys = response.changes?.flatMap(({ key }) => key ?? []) ?? [];
  return (
    <div ref={element} class="stack" tabIndex={-1}>
      <Published group={group} response={response} />
      {result?.({ keys, text })}
      <p class="inline">
        <span class="muted">Go to</span>
        {keys.slice(0, 10).map((key) => (
          <ObjectLink key={`${key.kind}/${key.id}`} group={group} of={key} />
        ))}
      </p>
    </div>
  );
}
