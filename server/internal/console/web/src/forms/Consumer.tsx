// The forms for consumers and their API keys. The browser generates a key, and keeps it only in the view's memory.
import { useRef, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { ResourceKey } from "../api/types";
import { command } from "../format";
import { Review, type SendOptions } from "../group/Review";
import { useRestriction } from "../group/state";
import { type Body, keyFrom, kindOf, labelOf, titleOf } from "../objects";
import { navigate, objectUrl, param } from "../router";
import { Field, type Values } from "../ui/Form";
import { Banner, Command, Empty, Loaded, Panel } from "../ui/Page";
import { OwnerField, ReferenceField } from "./fields";
import { hasKey } from "./links";
import { ObjectForm, type Outcome, sendText, textOf } from "./ObjectForm";
import { ownedBy, readObject, resolve } from "./stored";
import type { FormProps } from "./views";

/** Returns a key of 192 random bits, the plugins of its credential, and the views of ObjectForm that show it. */
function useNewKey() {
  const [key] = useState(() =>
    Array.from(crypto.getRandomValues(new Uint8Array(24)), (byte) => byte.toString(16).padStart(2, "0")).join(""),
  );
  const shown = (text: string, note: string) =>
    text.includes(key) && (
      <Panel title="The new key">
        <div class="form">
          <p>
            {note} Callers send it in the header <code>apikey</code>, unless the route names another.
          </p>
          <Command text={key} label="New key" prompt={false} />
        </div>
      </Panel>
    );
  const views = {
    result: ({ text }: Outcome) => shown(text, "Copy it now. It is not shown again."),
    uncertain: (text: string) => shown(text, "It may have been published despite the error, so copy it now."),
  };
  return { key, plugins: { "key-auth": { key } }, views };
}

const generated = <p class="muted">Your browser generates the key, and shows it once after you publish.</p>;

export function AddConsumer(props: FormProps) {
  const { plugins, views } = useNewKey();
  async function propose({ name, description, owner }: Values) {
    const labels = ownedBy(owner);
    const consumer = { username: (name || "example").trim(), desc: description?.trim() || undefined, labels };
    return { file: { consumers: [{ ...consumer, credentials: [{ name: "key", labels, plugins }] }] } };
  }
  return (
    <ObjectForm
      {...props}
      fields={{ id: "name", username: "name", consumer: "name", desc: "description" }}
      propose={propose}
      {...views}
    >
      <Field
        label="Name"
        name="name"
        required
        placeholder="mobile-app"
        hint="Letters, digits, - and _. Upstreams get it in a header."
      />
      <Field label="Description" name="description" />
      <OwnerField group={props.group} kind="consumer" />
      {generated}
    </ObjectForm>
  );
}

export function AddKey(props: FormProps) {
  const { plugins, views } = useNewKey();
  async function propose({ consumer = "", name }: Values) {
    const found = consumer ? await resolve(props.group, "consumer", "consumer", consumer.trim()) : undefined;
    const credential = {
      consumer: found?.key.id ?? "example",
      name: (name || "key").trim(),
      labels: ownedBy(found?.owner),
      plugins,
    };
    return { file: { credentials: [credential] } };
  }
  return (
    <ObjectForm {...props} fields={{ id: "name", name: "name", consumer: "consumer" }} propose={propose} {...views}>
      <ReferenceField group={props.group} kind="consumer" label="Consumer" required initial={param("consumer")} />
      <Field label="Name" name="name" required placeholder="laptop" hint="It tells the consumer's keys apart. They all work." />
      {generated}
    </ObjectForm>
  );
}

/** Returns the file of a consumer or credential with another configuration of key-auth, or without one. */
const withKeyAuth = (of: ResourceKey, body: Body, config?: object) => ({
  [`${kindOf(of)}s`]: [{ ...body, plugins: { ...body.plugins, "key-auth": config } }],
});

export function RotateKey({ of, body, ...props }: Omit<FormProps, "title"> & { of: ResourceKey; body: Body }) {
  const { key, views } = useNewKey();
  async function propose() {
    const { body, editing } = await readObject(props.group, of);
    if (!hasKey(body)) throw new Error(`${titleOf(of)} no longer has an API key.`);
    return { file: withKeyAuth(of, body, { ...body.plugins?.["key-auth"], key }), editing };
  }
  if (!hasKey(body) || !["consumer", "credential"].includes(kindOf(of))) return <Empty title={`${titleOf(of)} has no API key`} />;
  return (
    <ObjectForm {...props} title={`Rotate the key of ${labelOf(of)}`} fields={{}} propose={propose} {...views}>
      <p>
        The old key stops working when you publish. To give the caller time, add a second key instead, and revoke this one later.
      </p>
      {generated}
    </ObjectForm>
  );
}

/** Deletes a credential, or removes the key that a consumer has among its own plugins. */
export function RevokeKey({ group, kind }: { group: string; kind?: string }) {
  const ownKey = kind === "consumer";
  const key = keyFrom(ownKey ? "consumer" : "credential", param("id"));
  const first = useQuery([group, key], () => readObject(group, key));
  const owner = first.data?.editing.base.owner;
  const restriction = useRestriction(group, ownKey ? "write" : "delete", kindOf(key), owner);
  // Each dry run reads the consumer again, and publishing requires the version that was reviewed.
  const reviewed = useRef(first.data);
  async function send(options: SendOptions) {
    if (!ownKey) return api.commit(group, { ...options, owner, changes: [{ delete: key }] });
    if (options.dry_run || !reviewed.current) reviewed.current = await readObject(group, key);
    const { body, editing } = reviewed.current;
    return sendText(group, await textOf({ file: withKeyAuth(key, body), editing }), options);
  }
  return (
    <Loaded query={first}>
      {({ body, editing: { base } }) => {
        const back = () => navigate(objectUrl(group, keyFrom("consumer", body.username ?? body.consumer)));
        if (restriction !== "") return restriction && <Empty title="You cannot revoke this key">{restriction}</Empty>;
        return (
          <>
            <Banner tone="warn">
              Callers with this key are refused from then on. Undoing the change does not bring it back.
            </Banner>
            <Review
              group={group}
              title={`Revoke ${titleOf(base.key ?? key)}`}
              submit="Revoke"
              danger
              unstaged
              send={send}
              onCancel={back}
              onDone={back}
            />
            <Command text={command(ownKey ? "edit" : "delete", titleOf(base.key ?? key), ["-g", group], ["--owner", owner])} />
          </>
        );
      }}
    </Loaded>
  );
}
