// The links to the forms, for those who may use them.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { Query } from "../api/http";
import type { ResourceKey } from "../api/types";
import { useRestriction } from "../group/state";
import { type Body, bodyOf, kindOf, labelOf } from "../objects";
import { groupUrl } from "../router";

/** What people call the objects that have a form, by kind. */
export const formNames = { service: "service", route: "route", consumer: "consumer", credential: "key", ssl: "certificate" };
export type FormKind = keyof typeof formNames;

export const addTitle = (kind: FormKind) => `Add a ${formNames[kind]}`;
export const addUrl = (group: string, kind: FormKind, query?: Query) => groupUrl(group, `/add/${kind}`, query);
const replaceUrl = (group: string, key: ResourceKey) => groupUrl(group, `/replace/${kindOf(key)}`, { id: key.id });
const revokeUrl = (group: string, key: ResourceKey) => groupUrl(group, `/revoke/${kindOf(key)}`, { id: key.id });

/** Returns the restriction of each form, as useRestriction does. A service comes with a route, and a consumer with a key. */
export function useFormRestrictions(group: string, owner?: string): Record<FormKind, string | undefined> {
  const service = useRestriction(group, "write", "service", owner);
  const route = useRestriction(group, "write", "route", owner);
  const consumer = useRestriction(group, "write", "consumer", owner);
  const credential = useRestriction(group, "write", "credential", owner);
  const ssl = useRestriction(group, "write", "ssl", owner);
  return { service: service === "" ? route : service, route, consumer: consumer === "" ? credential : consumer, credential, ssl };
}

/** Returns the forms that the caller may use; none until that is known of all. */
export function useForms(group: string): FormKind[] {
  const restrictions = Object.entries(useFormRestrictions(group));
  if (restrictions.some(([, restriction]) => restriction === undefined)) return [];
  return restrictions.flatMap(([kind, restriction]) => (restriction ? [] : [kind as FormKind]));
}

export const hasKey = (body: Body) => Boolean(body.plugins?.["key-auth"]);

/** Returns what renders the links of a credential in a list, unless the caller may use none. */
export function useKeyLinks(group: string, owner?: string) {
  const mayWrite = useRestriction(group, "write", "credential", owner) === "";
  const mayDelete = useRestriction(group, "delete", "credential", owner) === "";
  if (!mayWrite && !mayDelete) return undefined;
  return (key: ResourceKey, body: Body) => (
    <span class="inline">
      {mayWrite && hasKey(body) && (
        <a href={replaceUrl(group, key)} aria-label={`Rotate ${labelOf(key)}`}>
          Rotate
        </a>
      )}
      {mayDelete && (
        <a href={revokeUrl(group, key)} aria-label={`Revoke ${labelOf(key)}`}>
          Revoke
        </a>
      )}
    </span>
  );
}

interface Props {
  group: string;
  of: ResourceKey;
  owner?: string;
  revision?: string;
}

/** The buttons of an object's page. */
export function FormLinks(props: Props) {
  return ["service", "consumer", "credential", "ssl"].includes(kindOf(props.of)) ? <Buttons {...props} /> : null;
}

function Buttons({ group, of, owner, revision }: Props) {
  const [kind, id = ""] = [kindOf(of), of.id];
  const stored = useQuery([group, kind, id], () => api.object(group, kind, id), { refresh: revision }).data;
  const body = bodyOf(stored?.resource?.resource);
  const mayChange = useRestriction(group, "write", kind, owner) === "";
  const member = kind === "service" ? "route" : "credential";
  // The form itself is open only to those who may write the kind without an owner.
  const mayAdd = [useRestriction(group, "write", member, owner), useRestriction(group, "write", member)].every(
    (why) => why === "",
  );
  const ownKey = kind !== "service" && mayChange && hasKey(body);
  const links: [shown: boolean, text: string, href: string][] = [
    [kind === "service" && mayAdd && body.type !== "stream", addTitle("route"), addUrl(group, "route", { service: id })],
    [kind === "consumer" && mayAdd, addTitle("credential"), addUrl(group, "credential", { consumer: id })],
    [ownKey, "Rotate the key", replaceUrl(group, of)],
    [ownKey && kind === "consumer", "Revoke the key", revokeUrl(group, of)],
    [kind === "ssl" && mayChange, "Replace the certificate", replaceUrl(group, of)],
  ];
  if (!stored) return null;
  return (
    <>
      {links.map(
        ([shown, text, href]) =>
          shown && (
            <a key={text} class="button" href={href}>
              {text}
            </a>
          ),
      )}
    </>
  );
}
