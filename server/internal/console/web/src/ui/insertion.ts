// Where a plugin can be added to a YAML text, and the change that adds it.
import { yamlLanguage } from "@codemirror/lang-yaml";
import type { SyntaxNode } from "@lezer/common";
import type { Schema, SchemaField } from "../api/types";
import { inline, isMapping, Outline, ownerOf, valueIn } from "./outline";

export interface Change {
  from: number;
  to?: number;
  insert: string;
}

/** An object of the text that takes plugins. */
export interface Place {
  kind: string;
  /** Empty for the sections of a file whose keys are plugins. */
  name: string;
  /** The plugins that it has. */
  has: string[];
  add: (plugin: SchemaField) => Change;
}

/** Writes a pair in block style, for a key at an indentation. */
function block(key: string, value: unknown, indent: string): string {
  const deeper = `\n${indent}  `;
  const nested = Object.entries(value && typeof value === "object" ? value : {});
  if (Array.isArray(value) && value.some((item) => typeof item === "object"))
    return `${inline(key)}:${value.map((item) => `${deeper}- ${inline(item)}`).join("")}`;
  if (Array.isArray(value) || nested.length === 0) return `${inline(key)}: ${inline(value)}`;
  return `${inline(key)}:${nested.map(([name, item]) => deeper + block(name, item, `${indent}  `)).join("")}`;
}

/** Returns the change that sets a key of a mapping, in the mapping's style. The key is absent or has no value. */
function put(outline: Outline, mapping: SyntaxNode, key: string, value: unknown): Change {
  const { text } = outline;
  const [pairs, empty] = [mapping.getChildren("Pair"), outline.pair(mapping, key)];
  const indent = " ".repeat(outline.column(pairs[0]?.from ?? 0));
  const flow = mapping.name === "FlowMapping";
  const insert = flow ? `${inline(key)}: ${inline(value)}` : block(key, value, indent);
  if (empty) return { from: empty.from, to: (valueIn(empty) ?? empty.getChild(":") ?? empty).to, insert };
  const last = pairs.at(-1);
  if (!last) return { from: mapping.from + 1, insert };
  const end = text.slice(0, last.to).trimEnd().length;
  return flow ? { from: end, insert: `, ${insert}` } : { from: `${text}\n`.indexOf("\n", end), insert: `\n${indent}${insert}` };
}

function placeOf(outline: Outline, mapping: SyntaxNode, key: string, kind: string): Place | undefined {
  const pair = outline.pair(mapping, key);
  const value = valueIn(pair);
  const plugins = isMapping(value) ? value : undefined;
  const has = plugins?.getChildren("Pair").map(outline.keyOf) ?? [];
  // Plugins that come from an alias or a merge key would be lost, and a credential has only one.
  if (value && !plugins && !/^(null|~)$/.test(outline.scalar(value))) return undefined;
  if (!pair && outline.pair(mapping, "<<")) return undefined;
  // An insertion would displace the anchor or comment of an empty value, or the blank lines that a block scalar keeps.
  if (pair && !plugins && /[&!#]/.test(outline.text.slice(pair.from, pair.to))) return undefined;
  if (/:\s+[|>]\d?\+/.test(outline.text.slice(mapping.from, mapping.to))) return undefined;
  if (kind === "credential" && (has.length > 0 || outline.pair(mapping, "type"))) return undefined;
  const names = ["name", "username", "id", "uris", "uri"].map((field) => outline.scalar(valueIn(outline.pair(mapping, field))));
  const line = `in line ${outline.text.slice(0, mapping.from).split("\n").length}`;
  return {
    kind,
    name: ownerOf(mapping)?.name === "Document" ? "" : (names.find((name) => /^(?![0-9a-f]{40}$).+$/.test(name)) ?? line),
    has,
    add({ name = "", example = "{}" }) {
      const config = JSON.parse(example);
      return plugins ? put(outline, plugins, name, config) : put(outline, mapping, key, { [name]: config });
    },
  };
}

/** Returns the places of a text. The first is the innermost at the cursor, or else the text's first object. */
export function placesOf(schema: Schema, text: string, cursor: number): Place[] {
  const outline = new Outline(schema, text);
  const found: { place: Place; rank: number }[] = [];
  yamlLanguage.parser.parse(text).iterate({
    enter({ node }) {
      if (!isMapping(node) || (node.name === "FlowMapping" && text[node.from] !== "{")) return;
      for (const { name = "", object, selected_by } of outline.objectOf(node)?.fields ?? []) {
        const kind = selected_by ? undefined : outline.object(object)?.plugins_of;
        const place = kind && placeOf(outline, node, name, kind);
        if (!place) continue;
        const extent = place.name ? node : outline.pair(node, name);
        const lines = extent && { from: extent.from - outline.column(extent.from), to: extent.to };
        const around = node.name === "BlockMapping" ? lines : extent;
        found.push({ place, rank: !around ? -1 : around.from <= cursor && cursor <= around.to ? node.from + 1 : 0 });
      }
    },
  });
  const best = found.reduce<(typeof found)[0] | undefined>((a, b) => (!a || b.rank > a.rank ? b : a), undefined);
  const others = found.filter((other) => other !== best).sort((a, b) => Math.min(b.rank, 0) - Math.min(a.rank, 0));
  return [...(best ? [best] : []), ...others].map(({ place }) => place);
}
