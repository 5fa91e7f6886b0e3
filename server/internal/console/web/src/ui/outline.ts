// Relates the syntax tree of a YAML text to the server's schema.
import type { SyntaxNode } from "@lezer/common";
import type { Schema, SchemaField, SchemaObject } from "../api/types";

export const isMapping = (node?: SyntaxNode | null) => node?.name === "BlockMapping" || node?.name === "FlowMapping";
const isWrapper = (node?: SyntaxNode | null) => node?.name === "Anchored" || node?.name === "Tagged";

/** Returns the pair, item or document whose value a node is. */
export function ownerOf(node: SyntaxNode): SyntaxNode | null {
  return node.parent && isWrapper(node.parent) ? ownerOf(node.parent) : node.parent;
}

/** Returns the value of a pair, without its anchor and tag. */
export function valueIn(pair?: SyntaxNode): SyntaxNode | undefined {
  let node = pair?.lastChild;
  while (node && (isWrapper(node) || node.name === "Comment" || node.type.isError))
    node = isWrapper(node) ? node.lastChild : node.prevSibling;
  return node && !["Key", ":", "Anchor", "Tag"].includes(node.name) ? node : undefined;
}

export class Outline {
  constructor(
    readonly schema: Schema,
    readonly text: string,
  ) {}

  /** Returns a scalar without its quotes. */
  scalar(node?: SyntaxNode | null): string {
    return node ? this.text.slice(node.from, node.to).replace(/^(["'])(.*)\1$/s, "$2") : "";
  }

  keyOf = (pair: SyntaxNode) => this.scalar(pair.getChild("Key"));

  pair(mapping: SyntaxNode | null, key?: string): SyntaxNode | undefined {
    return mapping?.getChildren("Pair").find((pair) => this.keyOf(pair) === key);
  }

  /** Returns the object to which a field refers. */
  object(index?: number): SchemaObject | undefined {
    return index ? this.schema.objects?.[index] : undefined;
  }

  fieldOf(pair?: SyntaxNode | null): SchemaField | undefined {
    if (pair?.name !== "Pair" || !pair.parent) return undefined;
    const key = this.keyOf(pair);
    return this.objectOf(pair.parent)?.fields?.find((field) => field.name === key || field.aliases?.includes(key));
  }

  /** Returns the field whose list has a node as an item. */
  listOf(node: SyntaxNode): SchemaField | undefined {
    const item = ownerOf(node);
    return item?.name === "Item" && item.parent ? this.fieldOf(ownerOf(item.parent)) : undefined;
  }

  /** Returns what describes a mapping, or would describe one in place of the node. */
  objectOf(node: SyntaxNode): SchemaObject | undefined {
    const owner = ownerOf(node);
    if (owner?.name === "Document") return this.schema.objects?.[0];
    if (owner?.name === "Item") return this.object(this.listOf(node)?.items);
    const field = this.fieldOf(owner);
    const object = this.object(field?.object);
    if (!field?.selected_by) return object;
    const selected = this.scalar(valueIn(this.pair(owner?.parent ?? null, field.selected_by)));
    return this.object(object?.fields?.find(({ name }) => name === selected)?.object);
  }

  /** Returns how far a position is from the start of its line. */
  column = (at: number) => at - this.text.slice(0, at).lastIndexOf("\n") - 1;
}

/** Writes a value of JSON on one line of YAML. */
export function inline(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(inline).join(", ")}]`;
  if (value && typeof value === "object")
    return `{${Object.entries(value)
      .map(([key, item]) => `${inline(key)}: ${inline(item)}`)
      .join(", ")}}`;
  const plain =
    typeof value === "string" && /^[a-z_/][\w./-]*$/i.test(value) && !/^(true|false|null|yes|no|on|off|y|n)$/i.test(value);
  return plain ? value : JSON.stringify(value);
}
