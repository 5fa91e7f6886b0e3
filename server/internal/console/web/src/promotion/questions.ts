// The values that the target of a promotion lacks: as fields of a form, and as the objects that give them.
import type { Promotion, PromotionProblem, Resource, ResourceKey, Upstream } from "../api/types";
import { listOf, upstreamOf } from "../forms/values";
import { bodyOf, keyOf, kindOf, nodesOf, sameKey, titleOf } from "../objects";
import { fieldError, type Values } from "../ui/Form";

type Fields = Record<string, unknown>;

export interface Question {
  /** The name of the form field. */
  name: string;
  label: string;
  type: "nodes" | "list" | "text" | "secret" | "json";
  /** The source's value, unless that is unknown or secret. */
  example?: string;
  /** The object as the plan has it, one of its named upstreams, and the steps from there to the field. */
  object: Resource;
  named?: Upstream;
  steps: string[];
}

/** Returns how the server's warnings name a field of an object, and how the form does. */
export const fieldName = (key: ResourceKey = {}, path = "") => `${kindOf(key)}/${key.id}${path && `.${path}`}`;

const valueAt = (root: unknown, steps: string[]) =>
  steps.reduce((at, step) => (at && Object.hasOwn(at, step) ? (at as Fields)[step] : undefined), root);

function typeOf(value: unknown): Question["type"] {
  if (typeof value === "string") return value.includes("***") ? "secret" : "text";
  return Array.isArray(value) && value.every((item) => typeof item === "string" && !/[\s,]|\*\*\*/.test(item)) ? "list" : "json";
}

/** Returns the field that asks for a value. There is none for a place inside a list, whose other items would be needed too. */
function questionOf({ key = {}, path = "" }: PromotionProblem, object: Resource, main: ResourceKey): Question | undefined {
  const [, index, rest = ""] = /^(?:upstreams\[(\d+)\]\.)?(.*)$/s.exec(path) ?? [];
  const named = index === undefined ? undefined : object.service?.upstreams?.[Number(index)];
  const steps = rest.split(".");
  const root = named ?? bodyOf(object);
  const place = named ? `upstream ${named.name ?? named.id}` : !sameKey(key, main) && titleOf(key);
  const ask = (what: string, type: Question["type"], example?: string): Question => {
    return { name: fieldName(key, path), label: place ? `${what} of ${place}` : what, type, example, object, named, steps };
  };
  if (rest === "nodes" || rest === "upstream.nodes") return ask("Nodes", "nodes", nodesOf(root));
  if (object.upstream) return ask(rest, rest === "tls" ? "json" : "text");
  const value = valueAt(root, steps);
  if (value === undefined) return undefined;
  const type = typeOf(value);
  const example = type === "json" ? JSON.stringify(value) : [value].flat().join(", ");
  return ask(rest === "hosts" ? "Hosts" : rest, type, type === "secret" ? undefined : example);
}

/** Divides the problems of a plan for the object `main` into those that a field can solve, and the others. */
export function questionsOf({ problems = [], incomplete = [] }: Promotion, main: ResourceKey) {
  const questions: Question[] = [];
  const others: PromotionProblem[] = [];
  for (const problem of problems) {
    const object = problem.missing && incomplete.find((other) => sameKey(keyOf(other), problem.key));
    const question = object && questionOf(problem, object, main);
    if (question) questions.push(question);
    else others.push(problem);
  }
  // The object itself comes first, and each object begins with its hosts and nodes.
  const rank = ({ object }: Question) => (sameKey(keyOf(object), main) ? -1 : incomplete.indexOf(object));
  const late = ({ steps }: Question) => Number(steps[0] === "plugins");
  return { questions: questions.sort((a, b) => rank(a) - rank(b) || late(a) - late(b)), others };
}

/** Returns the fields that an answer sets. */
function answerOf({ name, type, steps }: Question, text = ""): Fields {
  if (listOf(text).length === 0) throw fieldError(name, "The target needs a value.");
  const field = steps.at(-1) ?? "";
  if (type === "nodes") {
    const { nodes, scheme } = upstreamOf(name, text);
    // The form has no field for a name, so the certificates of addresses must have the requests' Host.
    const addresses = nodes?.every(({ host = "" }) => /^[\d.]+$|:/.test(host));
    if (scheme?.endsWith("s") && addresses) return { nodes, scheme, tls: { verify: true } };
    return scheme ? { nodes, scheme } : { nodes };
  }
  if (type !== "json") return { [field]: type === "list" ? listOf(text) : type === "text" ? text.trim() : text };
  try {
    return { [field]: JSON.parse(text) };
  } catch {
    throw fieldError(name, "Write the value as JSON.");
  }
}

/** Returns the objects that give the answers. They have nothing of the source's environment. */
export function givenOf(questions: Question[], values: Values): Resource[] {
  const bodies = new Map<Resource, Fields>();
  for (const question of questions) {
    const { object, named, steps, name } = question;
    // The server takes a shared upstream whole, and has sent it without the source's values.
    let at: Fields = bodies.get(object) ?? { ...(object.upstream ?? { id: bodyOf(object).id }) };
    bodies.set(object, at);
    if (named) {
      at.upstreams ??= [];
      const upstreams = at.upstreams as Fields[];
      at = upstreams.find(({ id, name }) => id === named.id && name === named.name) ?? { id: named.id, name: named.name };
      if (!upstreams.includes(at)) upstreams.push(at);
    }
    for (const step of steps.slice(0, -1)) {
      at[step] ??= Object.create(null); // a plugin's field may be called __proto__
      at = at[step] as Fields;
    }
    Object.assign(at, answerOf(question, values[name]));
  }
  return [...bodies].map(([object, body]) => ({ [kindOf(keyOf(object))]: body }));
}
