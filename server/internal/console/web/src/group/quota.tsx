// The fields of a group's quota, and the form that changes it.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import type { Quota } from "../api/types";
import { type Argument, command, number } from "../format";
import { Field, Form, fieldError, type Values } from "../ui/Form";
import { Banner, Command, Panel } from "../ui/Page";

const units = ["", "KiB", "MiB", "GiB"];

/** Returns a size exactly, in the largest unit that divides it. */
function sizeText(size = "0"): string {
  const power = units.findLastIndex((_, n) => Number(size) % 1024 ** n === 0);
  return Number(size) ? `${Number(size) / 1024 ** power}${units[power]}` : "";
}

/** Reads a limit of the form field `field`. An empty one is 0. */
function limitOf(values: Values, field: string, most = Number.MAX_SAFE_INTEGER): number {
  const [match, digits, unit = ""] = /^(\d*) *(?:b|([kmg]ib))?$/i.exec(values[field]?.trim() ?? "") ?? [];
  const limit = Number(digits) * 1024 ** units.findIndex((name) => name.toLowerCase() === unit.toLowerCase());
  if (match === undefined || (match && !digits))
    throw fieldError(
      field,
      field.endsWith("bytes") ? "Write a whole number of KiB, MiB or GiB, such as 10MiB." : "Write only digits.",
    );
  if (limit > most) throw fieldError(field, "That is too large. Leave it empty instead.");
  return limit;
}

function valuesFrom(quota: Quota = {}): Values {
  return {
    objects: Number(quota.objects) ? quota.objects : "",
    bytes: sizeText(quota.bytes),
    changes_per_minute: `${quota.changes_per_minute || ""}`,
    compiled_bytes: sizeText(quota.compiled_bytes),
    deny_xds_resources: quota.deny_xds_resources === false ? "" : "on",
    deny_code: quota.deny_code ? "on" : "",
  };
}

/** Returns the names of the fields whose values differ from a quota. Only those are sent. */
const changedFields = (values: Values, from?: Quota) =>
  Object.entries(valuesFrom(from)).flatMap(([name, value]) => ((values[name] ?? "") === value ? [] : name));

/** Returns the change from a quota to the values of QuotaFields; undefined if there is none. */
export function quotaChange(values: Values, from?: Quota): Quota | undefined {
  const read = (name: string) =>
    name.startsWith("deny_")
      ? Boolean(values[name])
      : name === "changes_per_minute"
        ? limitOf(values, name, 2 ** 32 - 1)
        : `${limitOf(values, name)}`;
  const names = changedFields(values, from);
  return names.length > 0 ? Object.fromEntries(names.map((name) => [name, read(name)])) : undefined;
}

/** Returns the command that makes the same change, or nothing. */
export function quotaCommand(group: string, values: Values, from?: Quota): string | undefined {
  const flags = changedFields(values, from).map((name): Argument => {
    const flag = `--${name.replaceAll("_", "-")}`;
    return name.startsWith("deny_") ? [`${flag}=${Boolean(values[name])}`] : [flag, values[name]?.trim() || "0"];
  });
  return flags.length > 0 ? command("group quota", group, ...flags) : undefined;
}

export function quotaText({ deny_xds_resources, deny_code, ...limits }: Quota = {}): string {
  const set = Object.entries(limits).filter(([, limit]) => Number(limit));
  const texts = set.map(([name, limit]) => `${number(Number(limit))} ${name.replaceAll("_", " ")}`);
  const raw = deny_xds_resources === undefined ? [] : [deny_xds_resources ? "no xDS resources" : "xDS resources allowed"];
  return [...texts, ...raw, ...(deny_code ? ["no new code"] : [])].join(", ");
}

export function QuotaFields({ quota }: { quota?: Quota }) {
  const initial = valuesFrom(quota);
  return (
    <>
      <Field label="Objects" name="objects" type="number" min={0} initial={initial.objects} hint="Empty: no limit." />
      <Field label="Size of the objects" name="bytes" initial={initial.bytes} hint="Such as 10MiB. Empty: no limit." />
      <Field
        label="Changes per minute"
        name="changes_per_minute"
        type="number"
        min={0}
        initial={initial.changes_per_minute}
        hint="Empty: no limit."
      />
      <Field
        label="Compiled size"
        name="compiled_bytes"
        initial={initial.compiled_bytes}
        hint="Such as 256MiB. Empty: the default."
      />
      <Field
        label="Refuse raw xDS resources"
        name="deny_xds_resources"
        type="checkbox"
        initial={initial.deny_xds_resources}
        hint="Writing one is like shell access to the group's Envoy machines."
      />
      <Field label="Refuse new Lua code" name="deny_code" type="checkbox" initial={initial.deny_code} />
    </>
  );
}

export function QuotaForm({ group, quota }: { group: string; quota?: Quota }) {
  // While the form is edited it keeps the quota that it began with, so that it undoes nobody's change of another field.
  const [edit, setEdit] = useState<{ from?: Quota; values: Values }>();
  const [saved, setSaved] = useState(false);
  const from = edit ? edit.from : quota;
  const line = edit && quotaCommand(group, edit.values, from);
  async function save(values: Values) {
    const change = quotaChange(values, from);
    if (change) await api.setQuota(group, change);
    setEdit(undefined);
    setSaved(true);
  }
  return (
    <>
      <Panel title="Quota">
        {saved && !edit && <Banner tone="ok">The quota is saved.</Banner>}
        <Form key={JSON.stringify(from)} submit="Save quota" onChange={(values) => setEdit({ from, values })} onSubmit={save}>
          <QuotaFields quota={from} />
        </Form>
      </Panel>
      {line && <Command label="Command that changes the quota" text={line} />}
    </>
  );
}
