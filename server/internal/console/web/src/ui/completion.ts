// Completion and help in the editor.
import {
  autocompletion,
  type Completion,
  type CompletionContext,
  type CompletionResult,
  pickedCompletion,
  startCompletion,
} from "@codemirror/autocomplete";
import { yamlLanguage } from "@codemirror/lang-yaml";
import { syntaxTree } from "@codemirror/language";
import { type EditorView, hoverTooltip, type Tooltip } from "@codemirror/view";
import type { SyntaxNode } from "@lezer/common";
import type { Schema, SchemaField, SchemaObject } from "../api/types";
import { inline, Outline, ownerOf } from "./outline";

/** Adds text in which backticks mark code. */
function append(parent: HTMLElement, tag: string, text: string) {
  const element = parent.appendChild(document.createElement(tag));
  for (const [index, part] of text.split("`").entries())
    (index % 2 ? element.appendChild(document.createElement("code")) : element).append(part);
}

function helpOf(schema: Schema, field: SchemaField, object?: SchemaObject): HTMLElement {
  const plugin = object?.plugins_of ? schema.plugins?.find(({ name }) => name === field.name) : undefined;
  const help = document.createElement("div");
  help.className = "help";
  append(
    help,
    "strong",
    `${field.name}: ${plugin ? (plugin.custom ? "custom plugin" : "plugin") : field.type}${field.required ? ", required" : ""}`,
  );
  // The catalogue has the rest of a plugin's text.
  for (const paragraph of plugin?.text?.split("\n\n", 1) ?? field.text?.split("\n\n") ?? []) append(help, "p", paragraph);
  const example = plugin && field.example ? inline(JSON.parse(field.example)) : field.example;
  const facts = {
    Default: field.default_value,
    Values: field.values,
    "Needs an agent": plugin?.agent,
    "Only for objects of the owner": plugin?.owner,
    Example: example && `\`${example}\``,
  };
  for (const [name, value] of Object.entries(facts)) if (value) append(help, "div", `${name}: ${value}`);
  return help;
}

/** Returns what follows a new key, before and after the cursor. `indent` is absent in flow style. */
function afterKey({ type = "", items }: SchemaField, indent?: string): [string, string] {
  const mapping = !/^(string|integer|number|boolean|any|time|list|array)\b/.test(type);
  if (mapping) return indent === undefined ? [": {", "}"] : [`:\n${indent}  `, ""];
  if (items) return indent === undefined ? [": [{", "}]"] : [`:\n${indent}  - `, ""];
  return /^(list|array)/.test(type) ? [": [", "]"] : [": ", ""];
}

/** Offers the keys that a mapping lacks. With `bare`, the text already has what follows the key. */
function keys(outline: Outline, object: SchemaObject | undefined, taken: string[], bare: boolean, indent?: string): Completion[] {
  return (object?.fields ?? [])
    .filter(({ name = "", aliases = [] }) => ![name, ...aliases].some((key) => taken.includes(key)))
    .map((field) => ({
      label: field.name ?? "",
      detail: object?.plugins_of ? "plugin" : `${field.type}${field.required ? ", required" : ""}`,
      boost: field.required ? 1 : field.name === "_meta" ? -1 : 0,
      info: () => helpOf(outline.schema, field, object),
      apply(view, completion, from, to) {
        const [before, after] = bare ? ["", ""] : afterKey(field, indent);
        // A custom plugin can give its fields any name.
        const key = /["']/.test(view.state.sliceDoc(Math.max(0, from - 1), from)) ? completion.label : inline(completion.label);
        view.dispatch({
          changes: { from, to, insert: key + before + after },
          selection: { anchor: from + key.length + before.length },
          annotations: pickedCompletion.of(completion),
          userEvent: "input.complete",
          scrollIntoView: true,
        });
        if (!bare && (field.choices || field.object || field.items)) startCompletion(view);
      },
    }));
}

function values(outline: Outline, field: SchemaField, quoted: boolean, wrap = false): Completion[] {
  return (field.choices ?? []).map((choice, index) => {
    const value = JSON.parse(choice);
    const text = quoted ? `${value}` : inline(value);
    return { label: `${value}`, apply: wrap ? `[${text}]` : text, boost: -index, info: () => helpOf(outline.schema, field) };
  });
}

/** Returns the options for the scalar at the cursor. */
function optionsAt(outline: Outline, node: SyntaxNode, colon: boolean): Completion[] {
  const quoted = node.name === "QuotedLiteral";
  const owner = ownerOf(node);
  if (owner?.name === "Key") {
    const [pair, mapping] = [owner.parent, owner.parent?.parent];
    if (!pair || !mapping) return [];
    // The first word of a list's item may as well be a value.
    const list = outline.listOf(mapping);
    if (list?.choices && !colon) return values(outline, list, quoted);
    const taken = mapping.getChildren("Pair").flatMap((other) => (other.from === pair.from ? [] : outline.keyOf(other)));
    const indent = mapping.name === "BlockMapping" ? " ".repeat(outline.column(pair.from)) : undefined;
    return keys(outline, outline.objectOf(mapping), taken, colon || quoted, indent);
  }
  const list = outline.listOf(node);
  if (list) return values(outline, list, quoted);
  const field = outline.fieldOf(owner);
  if (!field) return [];
  const isList = /^(list|array)/.test(field.type ?? "");
  return isList && quoted ? [] : values(outline, field, quoted, isList);
}

function complete(schema: Schema, { state, pos, explicit }: CompletionContext): CompletionResult | null {
  const line = state.doc.lineAt(pos);
  const from = pos - (state.sliceDoc(line.from, pos).match(/(?:\w[\w.-]*)?$/)?.[0].length ?? 0);
  const to = pos + (state.sliceDoc(pos, line.to).match(/^[\w.-]*/)?.[0].length ?? 0);
  if (state.readOnly || (from === pos && !explicit)) return null;
  const [before, after] = [state.sliceDoc(line.from, from), state.sliceDoc(to, line.to)];
  const colon = /^["']?\s*:/.test(after);
  // A key that is being typed is no valid YAML yet. So the tree is that of the text with a whole word in its place.
  const startsLine = /^[ ]*(- +)*$/.test(before) && /^\s*(#|$)/.test(after);
  const text = state.sliceDoc(0, from) + (startsLine ? "x: " : "x") + state.sliceDoc(to);
  const node = yamlLanguage.parser.parse(text).resolveInner(from, 1);
  const outline = new Outline(schema, text);
  if (!/^(Quoted)?Literal$/.test(node.name) || outline.scalar(node) !== "x") return null;
  return { from, to, options: optionsAt(outline, node, colon) };
}

function helpAt(schema: Schema, { state }: EditorView, pos: number, side: -1 | 1): Tooltip | null {
  const node = syntaxTree(state).resolveInner(pos, side);
  const pair = node.parent?.name === "Key" ? node.parent.parent : null;
  const outline = new Outline(schema, state.doc.toString());
  const field = outline.fieldOf(pair);
  if (!field || !pair?.parent) return null;
  const object = outline.objectOf(pair.parent);
  return { pos: node.from, end: node.to, create: () => ({ dom: helpOf(schema, field, object) }) };
}

export const assistance = (schema: Schema) => [
  autocompletion({ override: [(context) => complete(schema, context)], icons: false }),
  hoverTooltip((view, pos, side) => helpAt(schema, view, pos, side), { hideOnChange: true }),
];
