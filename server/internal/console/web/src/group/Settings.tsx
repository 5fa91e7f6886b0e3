// Changing or deleting a group.
import { useEffect, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useCan } from "../api/hooks";
import type { Group, UpdatedGroup } from "../api/types";
import { command, plural } from "../format";
import { navigate, pageUrl, unsaved, useUnsaved } from "../router";
import { Field, Form, fieldError, type Values } from "../ui/Form";
import { Banner, Command, Facts, Panel, Time, Warnings } from "../ui/Page";
import { QuotaForm, quotaText } from "./quota";
import { flagsOf, groupFieldOf, groupOf } from "./settingValues";

function valuesFrom(group: Group): Values {
  return {
    name: group.name ?? "",
    description: group.description ?? "",
    image_tag: group.image_tag ?? "",
    labels: Object.entries(group.labels ?? {})
      .map(([name, value]) => `${name}=${value}`)
      .join("\n"),
    history_limit: `${group.history_limit ?? ""}`,
    min_data_planes: `${group.min_data_planes ?? 0}`,
    rollout: group.rollout ?? "",
  };
}

export function Settings({ group }: { group: Group }) {
  const id = group.id ?? "";
  const [mayWrite, mayDelete] = [useCan("write", "group", id), useCan("delete", "group", id)];
  const mayLimit = useCan("write", "quota");
  // Names and labels decide who has access.
  const fixed = useCan("write", "group") === false && { disabled: true, hint: "Only an editor of all groups can change this." };
  // The form keeps the settings as it read them, so that saving fails if they changed meanwhile.
  const [read, setRead] = useState(group);
  const [changed, setChanged] = useState<Values>({});
  const [saved, setSaved] = useState<UpdatedGroup>();
  const initial = valuesFrom(read);
  const edited = Object.keys(changed).length > 0;
  // The response to saving may be newer than the watch. Only a restore makes the settings older.
  const outdated = group.epoch !== read.epoch || Date.parse(group.updated_at ?? "") > Date.parse(read.updated_at ?? "");
  useUnsaved(edited);
  function load(from: Group) {
    setRead(from);
    setChanged({});
  }
  useEffect(() => {
    if (outdated && !edited) load(group);
  });
  async function save() {
    const response = edited ? await api.updateGroup(read, groupOf(changed)) : {};
    if (edited) load(response.group ?? group);
    setSaved(response);
  }
  const reload = (
    <button type="button" onClick={() => load(group)}>
      Load their settings
    </button>
  );
  return (
    <>
      {saved && !edited && <Banner tone="ok">The settings are saved.</Banner>}
      {!edited && <Warnings of={saved?.warnings} />}
      {outdated && edited && (
        <Banner tone="warn" actions={reload}>
          Somebody changed these settings while you were editing.
        </Banner>
      )}
      <div class="columns wide-first">
        <Panel title="Settings">
          <Form
            key={`${read.epoch} ${read.updated_at}`}
            submit={mayWrite === false ? undefined : "Save"}
            fieldOf={groupFieldOf}
            disabled={!mayWrite}
            onChange={(values) =>
              setChanged(Object.fromEntries(Object.entries(values).filter(([name, value]) => value !== initial[name])))
            }
            onSubmit={save}
          >
            {mayWrite === false && <p class="muted">Read-only. Your role does not allow changes here.</p>}
            <Field label="Name" name="name" initial={initial.name} required {...fixed} />
            <Field label="Description" name="description" type="lines" initial={initial.description} />
            <Field
              label="Image tag"
              name="image_tag"
              initial={initial.image_tag}
              hint="The version that the group's data planes should run."
            />
            <Field
              label="Labels"
              name="labels"
              type="lines"
              initial={initial.labels}
              hint="One name=value per line."
              {...fixed}
            />
            <Field
              label="Revisions to keep"
              name="history_limit"
              type="number"
              required
              min={1}
              initial={initial.history_limit}
            />
            <Field
              label="Minimum of connected data planes"
              name="min_data_planes"
              type="number"
              required
              min={0}
              initial={initial.min_data_planes}
            />
            <Field
              label="Rollout plan"
              name="rollout"
              initial={initial.rollout}
              placeholder="5%:2m,100%"
              hint={
                group.type === "api7_ingress_controller"
                  ? "It does not stage the changes of the Kubernetes controller."
                  : "Stages changes in these steps. Without one, they reach all data planes at once."
              }
            />
          </Form>
        </Panel>
        <div class="stack">
          <Panel title="Details">
            <Facts
              of={{
                ID: id,
                Type: group.type,
                "Key prefix": <code>{group.control_plane_key_prefix}</code>,
                "Managed by": group.managed_by,
                Quota: quotaText(group.quota),
                Created: <Time at={group.created_at} />,
              }}
            />
          </Panel>
          {mayLimit && <QuotaForm group={id} quota={group.quota} />}
          {mayDelete && <DeleteGroup group={group} />}
        </div>
      </div>
      <Command text={edited ? command("group update", id, ...flagsOf(changed)) : command("group get", id)} />
    </>
  );
}

function DeleteGroup({ group: { id = "", resources = "0", data_planes } }: { group: Group }) {
  async function remove({ confirmation }: Values) {
    if (confirmation !== id) throw fieldError("confirmation", `That is not the group's ID, ${id}.`);
    const { offline_data_planes = [], offline_relays = [] } = await api.deleteGroup(id, true);
    const offline = [...offline_data_planes, ...offline_relays.map((relay) => `relay ${relay}`)];
    unsaved.value = false;
    // The group's pages are gone by now, and nothing will list these again.
    if (offline.length > 0)
      alert(`These were offline, and keep serving ${id} until you stop them and delete their data: ${offline.join(", ")}.`);
    navigate(pageUrl(""));
  }
  return (
    <Panel title="Delete this group">
      <Form danger submit="Delete group" onSubmit={remove}>
        <p>
          This deletes {plural(Number(resources), "object")} and the history, and cannot be undone. The group has{" "}
          {plural(data_planes, "connected data plane")}. Connected data planes stop serving its routes first.
        </p>
        <Field label="Type the group's ID to confirm" name="confirmation" required />
      </Form>
    </Panel>
  );
}
