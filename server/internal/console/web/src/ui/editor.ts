// CodeMirror, set up for YAML.
import { acceptCompletion } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, isolateHistory } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { type Diagnostic, setDiagnostics } from "@codemirror/lint";
import { Compartment, EditorState, type Text, Transaction } from "@codemirror/state";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import type { Schema, TextProblem } from "../api/types";
import { assistance } from "./completion";
import { derivedIds } from "./derivedIds";
import { type Change, placesOf } from "./insertion";

const theme = EditorView.theme({
  "&": { color: "var(--text)" },
  "&.cm-focused": { outline: "2px solid var(--link)", outlineOffset: "-2px" },
  ".cm-scroller": { font: "13px/20px var(--mono)" },
  ".cm-content": { minHeight: "200px", padding: "8px 0", caretColor: "var(--text)" },
  ".cm-line": { paddingLeft: "12px" },
  ".cm-gutters": { background: "var(--page)", color: "var(--muted)", borderColor: "var(--line)" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "40px", paddingRight: "8px" },
  ".cm-tooltip": {
    background: "var(--panel)",
    border: "1px solid var(--line)",
    borderRadius: "6px",
    boxShadow: "var(--shadow)",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { font: "13px/20px var(--mono)", maxHeight: "248px", padding: "4px" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": {
    display: "flex",
    padding: "2px 8px",
    borderRadius: "4px",
    lineHeight: "20px",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li[aria-selected]": {
    background: "color-mix(in srgb, var(--link) 12%, var(--panel))",
    color: "inherit",
  },
  ".cm-completionMatchedText": { color: "var(--link)", fontWeight: "600", textDecoration: "none" },
  ".cm-completionDetail": {
    marginLeft: "auto",
    paddingLeft: "24px",
    color: "var(--muted)",
    fontSize: "12px",
    fontStyle: "normal",
  },
  ".cm-tooltip.cm-completionInfo": { padding: "0", whiteSpace: "normal" },
  ".help": { boxSizing: "border-box", maxWidth: "min(400px, 94vw)", padding: "8px 12px", fontSize: "13px" },
  ".help p": { margin: "4px 0" },
  ".help div": { color: "var(--muted)" },
  ".help code": { font: "12px var(--mono)" },
  ".cm-lintRange-error": { backgroundColor: "color-mix(in srgb, var(--bad) 10%, transparent)" },
});

const highlighting = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--link)" },
  { tag: tags.string, color: "var(--ok)" },
  { tag: [tags.comment, tags.punctuation], color: "var(--muted)" },
]);

/** Marks a problem from its position to the end of the word there. */
function diagnosticOf(doc: Text, { line = 0, column = 1, message = "", hint, warning }: TextProblem): Diagnostic[] {
  if (line < 1) return [];
  const { from: start, text } = doc.line(Math.min(line, doc.lines));
  const offset = [...text].slice(0, Math.max(0, column - 1)).join("").length; // columns count code points
  const word = text.slice(offset).match(/^[^\s,]*/)?.[0] ?? "";
  const from = start + offset;
  return [
    { from, to: from + word.length, severity: warning ? "warning" : "error", message: hint ? `${message} (${hint})` : message },
  ];
}

export type Editor = ReturnType<typeof createEditor>;

export function createEditor(
  host: HTMLElement,
  { onInput, onSubmit }: { onInput: (text: string) => void; onSubmit: () => void },
) {
  // In a shadow root CodeMirror adopts style sheets. Elsewhere it adds a style element, which the CSP forbids.
  const root = host.attachShadow({ mode: "open" });
  const [readOnly, help, ids] = [new Compartment(), new Compartment(), new Compartment()];
  let [replacing, typed] = [false, false];
  const submit = () => {
    onSubmit();
    return true;
  };
  const view = new EditorView({
    root,
    parent: root,
    extensions: [
      lineNumbers(),
      highlightSpecialChars(),
      history(),
      yaml(),
      syntaxHighlighting(highlighting),
      theme,
      // Unless it accepts a completion, Tab is left to the browser, so that the keyboard can leave the editor.
      keymap.of([{ key: "Mod-Enter", run: submit }, { key: "Tab", run: acceptCompletion }, ...defaultKeymap, ...historyKeymap]),
      readOnly.of([]),
      help.of([]),
      ids.of([]),
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": "YAML" }),
      EditorView.updateListener.of((update) => {
        if (!update.docChanged) return;
        typed = !replacing;
        if (typed) onInput(update.state.doc.toString());
      }),
    ],
  });
  return {
    setText(text: string) {
      if (text === view.state.doc.toString()) return;
      replacing = true;
      // Undo brings back what the user typed, but neither the empty editor nor an outdated version.
      const annotations = [Transaction.addToHistory.of(typed), isolateHistory.of("full")];
      view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text }, annotations });
      replacing = false;
    },
    setReadOnly: (value: boolean) => view.dispatch({ effects: readOnly.reconfigure(EditorState.readOnly.of(value)) }),
    setProblems: (problems: TextProblem[]) =>
      view.dispatch(
        setDiagnostics(
          view.state,
          problems.flatMap((problem) => diagnosticOf(view.state.doc, problem)),
        ),
      ),
    setNames: (names: Record<string, string>) => view.dispatch({ effects: ids.reconfigure(derivedIds(names)) }),
    setSchema: (schema?: Schema) => view.dispatch({ effects: help.reconfigure(schema ? assistance(schema) : []) }),
    places: (schema: Schema, text: string) => placesOf(schema, text, view.state.selection.main.head),
    /** Makes a change that one undo takes back, and continues after it. */
    apply(change: Change) {
      const selection = { anchor: change.from + change.insert.length };
      view.focus();
      view.dispatch({ changes: change, selection, annotations: isolateHistory.of("full"), scrollIntoView: true });
    },
    destroy: () => view.destroy(),
  };
}
