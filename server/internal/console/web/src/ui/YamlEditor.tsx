import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Schema, TextProblem } from "../api/types";
import type { Editor } from "./editor";
import { Failure } from "./Page";

interface Props {
  text: string;
  /** The problems of exactly this text. */
  problems?: TextProblem[];
  readOnly: boolean;
  schema?: Schema;
  /** Display names by derived id. */
  names: Record<string, string>;
  onReady: (editor?: Editor) => void;
  onInput: (text: string) => void;
  onSubmit: () => void;
}

/** Loads CodeMirror, which is most of the bundle, only when a view needs it. */
export function YamlEditor(props: Props) {
  const host = useRef<HTMLDivElement>(null);
  const latest = useRef(props);
  latest.current = props;
  const [editor, setEditor] = useState<Editor>();
  const [error, setError] = useState<unknown>();

  useEffect(() => {
    import("./editor").then(({ createEditor }) => {
      if (!host.current) return;
      setEditor(
        createEditor(host.current, {
          onInput: (text) => latest.current.onInput(text),
          onSubmit: () => latest.current.onSubmit(),
        }),
      );
    }, setError);
  }, []);
  useEffect(() => editor?.destroy, [editor]);
  useEffect(() => props.onReady(editor), [editor]);
  useLayoutEffect(() => editor?.setSchema(props.schema), [editor, props.schema]);
  useLayoutEffect(() => editor?.setNames(props.names), [editor, JSON.stringify(props.names)]);
  // Before the next keystroke, which a later effect would undo.
  useLayoutEffect(() => editor?.setText(props.text), [editor, props.text]);
  useLayoutEffect(() => editor?.setReadOnly(props.readOnly), [editor, props.readOnly]);
  useLayoutEffect(() => editor?.setProblems(props.problems ?? []), [editor, props.problems]);

  return (
    <>
      <Failure error={error} />
      <div ref={host} class="editor" />
    </>
  );
}
