// A new API key: its fields, and the key itself, which only the browser knows.
import type { ComponentChildren } from "preact";
import type { ApiKey, Grant } from "../api/types";
import { type Argument, enumWord, listItem } from "../format";
import { listOf } from "../forms/values";
import { Field, fieldError, type Values } from "../ui/Form";
import { Banner, Command } from "../ui/Page";

const roles = ["VIEWER", "SECRETS_READER", "EDITOR", "ADMIN"].map((r): [string, string] => [`ROLE_${r}`, enumWord(r, "")]);

/** `children` choose the groups. */
export function KeyFields({
  nameLabel,
  initialRole,
  children,
}: {
  nameLabel: string;
  initialRole?: Grant["role"];
  children?: ComponentChildren;
}) {
  return (
    <>
      <Field label={nameLabel} name="key_name" required hint="Appears as the author in the history and the audit log." />
      <Field label="Role" name="role" options={roles} initial={initialRole} />
      {children}
      <Field label="Owners" name="owners" hint="The owners whose objects the role also covers, separated by commas." />
      <Field label="Expires after days" name="days" type="number" min={1} initial="90" hint="Empty: until it is revoked." />
    </>
  );
}

/** Returns the field of KeyFields for one that the server names. Only the owners can make a form's grant invalid. */
export const keyFieldOf = (path: string) =>
  ({ "API key": "key_name", "key.name": "key_name", "key.grant": "owners", "key.expires_at": "days" })[path];

export const keyFlagsOf = ({ role, owners, days }: Values): Argument[] => [
  ["--role", enumWord(role, "ROLE_")],
  ...listOf(owners).map((owner): Argument => ["--owner", listItem(owner)]),
  ["--expires", days ? `${days}d` : undefined],
];

const base64 = (bytes: Uint8Array) => btoa(String.fromCharCode(...bytes));

/** Generates a key for the values of KeyFields. As on the command line, the server gets only its hash. */
export async function generateKey(
  { key_name, role, owners, days }: Values,
  scope: Grant,
): Promise<{ secret: string; key: ApiKey }> {
  const expires = days ? new Date(Date.now() + Number(days) * 86_400_000) : undefined;
  if (expires && !(expires.getUTCFullYear() < 10_000)) throw fieldError("days", "That is too long. Leave it empty instead.");
  const secret = `mst-${base64(crypto.getRandomValues(new Uint8Array(24)))
    .replaceAll("+", "-")
    .replaceAll("/", "_")}`;
  const sha256 = base64(new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(secret))));
  const grant = { ...scope, role: role as Grant["role"], owners: listOf(owners) };
  return { secret, key: { name: key_name, sha256, grant, expires_at: expires?.toISOString() } };
}

export function NewKey({ secret }: { secret: string }) {
  return (
    <Banner tone="ok">
      Copy the new key now. It is not shown again.
      <Command text={secret} label="New API key" prompt={false} />
    </Banner>
  );
}
