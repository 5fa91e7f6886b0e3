// A text on its way to a revision: checked while it is typed, then reviewed, then published.
import { useEffect, useState } from "preact/hooks";
import * as api from "../api/calls";
import { ApiError } from "../api/http";
import { readOnly } from "../api/live";
import { signedIn } from "../api/session";
import type { CommitResponse, ResourceKey, TextProblem } from "../api/types";
import { useUnsaved } from "../router";
import type { Editor } from "../ui/editor";
import { Failure, Panel } from "../ui/Page";
import { Status } from "../ui/Status";
import { YamlEditor } from "../ui/YamlEditor";
import { commitChanges, type Editing } from "./commit";
import { AddPlugin, useSchema } from "./Plugins";
import { Review, type SendOptions } from "./Review";

interface Props {
  group: string;
  title: string;
  /** The stored object that the text replaces. Any other object in the text must be new. */
  editing?: Editing;
  /** The objects whose ids the text may have. */
  mentioned?: ResourceKey[];
  original: string;
  text: string;
  onInput: (text: string) => void;
  /** See useRestriction. */
  restriction?: string;
  blocked?: boolean;
  onPublished: (response: CommitResponse) => void;
  /** See Review. */
  onUncertain?: () => void;
}

const checkAfterMs = 300;

export function Draft({
  group,
  title,
  editing,
  mentioned = [],
  original,
  text,
  onInput,
  restriction,
  blocked,
  onPublished,
  onUncertain,
}: Props) {
  const [checked, setChecked] = useState<{ text?: string; problems?: TextProblem[]; error?: unknown }>({});
  const [reviewed, setReviewed] = useState<string>();
  const edited = text !== original;
  const schema = useSchema(group);
  const [editor, setEditor] = useState<Editor>();
  const [adding, setAdding] = useState(false);

  useUnsaved(edited);

  useEffect(() => {
    let current = signedIn.value;
    const timer = setTimeout(async () => {
      if (!current) return;
      const result = await api.checkText(group, text).catch((error) => ({ error }));
      if (current) setChecked((old) => (old.text === text && !old.error ? old : { text, ...result }));
    }, checkAfterMs);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [group, text, signedIn.value]);

  async function send(options: SendOptions): Promise<CommitResponse> {
    const { changes, problems } = await api.checkText(group, text);
    setChecked({ text, problems });
    if (!changes)
      throw new Error(problems ? "Correct the problems that are listed below the text." : "The text declares no object.");
    try {
      return await commitChanges(group, changes, options, editing);
    } catch (error) {
      if (!(error instanceof ApiError) || error.problems.length === 0) throw error;
      setChecked({ text, ...(await api.checkText(group, text, error.problems)) });
      throw new Error("Correct the problems that are listed below the text.");
    }
  }

  const problems = checked.problems ?? [];
  const reviewing = reviewed === text && !blocked;
  const mayReview = restriction === "" && (edited || !editing) && !blocked && !readOnly.value;
  const review = () => mayReview && setReviewed(text);
  return (
    <>
      <Panel
        title={title}
        actions={
          restriction === "" && (
            <>
              <button type="button" disabled={!editor || !schema.data} aria-haspopup="dialog" onClick={() => setAdding(true)}>
                Add a plugin…
              </button>
              <button type="button" disabled={!edited} onClick={() => onInput(original)}>
                Reset
              </button>
              <button type="button" class="primary" disabled={!mayReview || reviewing} title="Ctrl+Enter" onClick={review}>
                Review changes
              </button>
            </>
          )
        }
      >
        {restriction && <p class="toolbar muted">Read-only. {restriction}</p>}
        <YamlEditor
          text={text}
          problems={checked.text === text ? checked.problems : undefined}
          readOnly={restriction !== ""}
          schema={schema.data}
          names={Object.fromEntries(
            mentioned.flatMap(({ id = "", display_name }) => (display_name ? [[id.split("/").at(-1), display_name]] : [])),
          )}
          onReady={setEditor}
          onInput={onInput}
          onSubmit={review}
        />
        <Failure error={checked.error} />
        <ul class="list problems" aria-label="Problems" aria-live="polite">
          {problems.map(({ line, field, message, hint, warning }) => (
            <li key={`${line} ${field} ${message}`}>
              <Status tone={warning ? "warn" : "bad"}>
                {warning ? "Warning" : "Error"}
                {line && ` in line ${line}`}
              </Status>{" "}
              {field && <code>{field}: </code>}
              {message} {hint && <span class="muted">({hint})</span>}
            </li>
          ))}
          {problems.length === 0 && !checked.error && (
            <li class="muted">{checked.text === text ? "No problems found in this text" : "Checking…"}</li>
          )}
        </ul>
        {restriction === "" && (
          <p class="hint muted optional">
            {schema.data || !schema.error
              ? "Ctrl+Space lists the fields, plugins or values at the cursor, with their help."
              : "Completion is unavailable: the server did not send its schema."}
          </p>
        )}
      </Panel>
      {adding && editor && schema.data && (
        <AddPlugin schema={schema.data} editor={editor} text={text} onClose={() => setAdding(false)} />
      )}
      {reviewing && (
        <Review
          key={editing?.base.revision}
          group={group}
          title="Review"
          submit="Publish"
          send={send}
          onUncertain={onUncertain}
          onCancel={() => setReviewed(undefined)}
          onDone={(response) => {
            setReviewed(undefined);
            onPublished(response);
          }}
        />
      )}
    </>
  );
}
