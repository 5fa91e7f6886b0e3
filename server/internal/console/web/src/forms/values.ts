// What people type into the forms, as the fields of objects. The server validates the result.
import type { Upstream } from "../api/types";
import { fieldError } from "../ui/Form";

/** Splits a list at commas and white space. */
export const listOf = (text = "") => text.split(/[\s,]+/).filter(Boolean);

/** Is listOf, but undefined for an empty list, which a file leaves out. */
export const optionalList = (text?: string) => (listOf(text).length > 0 ? listOf(text) : undefined);

const nodePattern = /^(?:([a-z]+):\/\/)?(?:\[([^\]]*)\]|([^:/]*))(?::(\d{1,5}))?\/?$/;

/** Reads nodes such as `10.0.0.5:8080`, `[::1]:80` or `https://app.internal`. Its errors belong to the form field `field`. */
export function upstreamOf(field: string, text?: string): Upstream {
  const parsed = listOf(text).map((item) => {
    const [match, scheme, address, name, port] = nodePattern.exec(item) ?? [];
    if (!match) throw fieldError(field, `${item} is not a node. Write HOST:PORT, without a path.`);
    return { scheme, node: { host: address ?? name, port: port === undefined ? undefined : Number(port) } };
  });
  const scheme = parsed[0]?.scheme;
  if (parsed.some((other) => (other.scheme ?? "http") !== (scheme ?? "http")))
    throw fieldError(field, "All nodes need the same scheme.");
  return { scheme, nodes: parsed.map(({ node }) => node) };
}
