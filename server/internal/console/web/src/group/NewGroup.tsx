// Creating a group.
import { useEffect, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useCan } from "../api/hooks";
import { summaries } from "../api/live";
import { command } from "../format";
import { groupUrl, navigate } from "../router";
import { Field, Form, type Values } from "../ui/Form";
import { Command, Empty, Header, Panel } from "../ui/Page";
import { flagsOf, groupFieldOf, groupOf } from "./settingValues";

export function NewGroup() {
  const [values, setValues] = useState<Values>({});
  const [created, setCreated] = useState<string>();
  const allowed = useCan("write", "group");
  // The group's page reads the watch, which follows a moment later.
  const listed = created !== undefined && summaries.value?.has(created);
  useEffect(() => {
    if (listed) navigate(groupUrl(created), { replace: true });
  }, [listed, created]);
  return (
    <>
      <Header title="New group" />
      <Panel>
        {allowed === false ? (
          <Empty title="Only an editor of all groups can create one" />
        ) : (
          <Form
            submit="Create group"
            disabled={created !== undefined}
            fieldOf={groupFieldOf}
            onChange={setValues}
            onSubmit={async (values) => setCreated((await api.createGroup(groupOf(values))).group?.id)}
          >
            <GroupFields id={values.id} />
          </Form>
        )}
      </Panel>
      <Command text={createCommand(groupValuesOf(values))} />
    </>
  );
}

const fieldNames = ["id", "name", "description", "type", "control_plane_key_prefix", "image_tag", "labels"];

/** Returns the values of GroupFields that are not empty. */
export const groupValuesOf = (values: Values): Values =>
  Object.fromEntries(fieldNames.flatMap((name) => (values[name] ? [[name, values[name]]] : [])));

export const createCommand = (values: Values) => command("group create", values.id || "ID", ...flagsOf(values));

/** `id` is the one that is typed so far. */
export function GroupFields({ id }: { id?: string }) {
  return (
    <>
      <Field label="ID" name="id" required placeholder="edge" hint="Letters, digits, -, _ and . It cannot be changed later." />
      <Field label="Name" name="name" hint="Default: the ID." />
      <Field label="Description" name="description" />
      <Field
        label="Type"
        name="type"
        hint="It cannot be changed later."
        options={[
          ["", "Gateway"],
          ["api7_ingress_controller", "Kubernetes ingress controller"],
        ]}
      />
      <Field
        label="Key prefix"
        name="control_plane_key_prefix"
        placeholder={`/gateway_groups/${id || "edge"}`}
        hint="It cannot be changed later."
      />
      <Field label="Image tag" name="image_tag" hint="The version that the group's data planes should run." />
      <Field label="Labels" name="labels" type="lines" hint="One name=value per line." />
    </>
  );
}
