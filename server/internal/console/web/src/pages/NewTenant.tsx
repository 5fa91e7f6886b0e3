// Onboarding a tenant: a group, its quota, a key and a join token, in this order, so that no key exists before the quota holds.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { generateKey, KeyFields, keyFieldOf, keyFlagsOf, NewKey } from "../access/keys";
import * as api from "../api/calls";
import { useCan, useQuery } from "../api/hooks";
import { isUncertain } from "../api/http";
import type { CreatedJoinToken, Group, ServerInfo } from "../api/types";
import { createToken, JoinCommands, TokenFields, tokenCommand, tokenFieldOf } from "../fleet/AddDataPlane";
import { command } from "../format";
import { serversAuthor } from "../group/deliveries";
import { createCommand, GroupFields, groupValuesOf } from "../group/NewGroup";
import { QuotaFields, quotaChange, quotaCommand } from "../group/quota";
import { groupFieldOf, groupOf } from "../group/settingValues";
import { groupUrl, useUnsaved } from "../router";
import { Form, type Values } from "../ui/Form";
import { Banner, Command, Empty, Header, Loaded, Loading, Panel } from "../ui/Page";

/** The only role that may set quotas and create keys, admin of all groups, may take the other steps too. */
export const useMayOnboard = () => useCan("write", "api-key");

export function NewTenant() {
  const allowed = useMayOnboard();
  const server = useQuery([], api.serverInfo);
  return (
    <>
      <Header title="New tenant" />
      {allowed === undefined && <Loading />}
      {allowed === false && <Empty title="Only an admin of all groups can add a tenant" />}
      {allowed && <Loaded query={server}>{({ xds }) => <Onboarding xds={xds} />}</Loaded>}
    </>
  );
}

/**
 * A creation that happens at most once. Until the server has refused a request, each attempt repeats it with its id, and so
 * gets the first answer. An object that somebody else has created is therefore never mistaken for this one.
 */
function useCreation<T>() {
  const [state, setState] = useState<{ values?: Values; send?: () => Promise<T>; result?: T }>({});
  async function run(values: Values, prepare: (requestId: string) => Promise<() => Promise<T>>): Promise<T> {
    if (state.result) return state.result;
    const attempt = state.send ? { ...state, send: state.send } : { values, send: await prepare(crypto.randomUUID()) };
    try {
      const result = await attempt.send();
      setState({ values: attempt.values, result });
      return result;
    } catch (error) {
      setState(isUncertain(error) ? attempt : {});
      throw error;
    }
  }
  /** `values` are those of the request, once they can no longer be changed. */
  return { values: state.values, result: state.result, uncertain: Boolean(state.send), run };
}

function Onboarding({ xds }: { xds: ServerInfo["xds"] }) {
  const [typed, setTyped] = useState<Values>({ deny_xds_resources: "on", role: "ROLE_EDITOR", days: "90" });
  const group = useCreation<Group>();
  const key = useCreation<string>();
  const [limited, setLimited] = useState(false);
  const [done, setDone] = useState<{ token?: CreatedJoinToken }>();
  const id = group.result?.id ?? "";
  useUnsaved(Boolean(group.values) && !done);

  // Keys that select groups by label can write as soon as the group exists, and a quota removes nothing.
  const checked = useRef(false);
  async function checkUntouched({ id = "", revision = "0" }: Group) {
    if (checked.current) return;
    const { revisions = [] } = await api.revisions(id, { max_changes: 0, stale: false });
    const early = revisions.find((made) => Number(made.revision) > Number(revision) && made.author !== serversAuthor);
    checked.current = true;
    if (early)
      throw new Error(`${early.author} has changed the group before its quota was set. Check its history before you continue.`);
  }

  async function submit(values: Values) {
    if (!key.values) quotaChange(values); // a mistake in it is found before anything exists
    const made = await group.run(values, async (requestId) => {
      return async () => (await api.createGroup(groupOf(groupValuesOf(values)), requestId)).group ?? {};
    });
    const { id = "" } = made;
    const now = (await api.getGroup(id)).group;
    if (now?.created_at !== made.created_at)
      throw new Error(`Somebody has replaced the group ${id}. Reload this page to start again.`);
    if (!key.values) {
      setLimited(false);
      const change = quotaChange(values, now?.quota);
      if (change) await api.setQuota(id, change);
      setLimited(true);
      await checkUntouched(made);
    }
    await key.run(values, async (requestId) => {
      const generated = await generateKey(values, { groups: [id] });
      return () => api.createApiKey(generated.key, requestId).then(() => generated.secret);
    });
    setDone({ token: xds?.tls ? await createToken(id, values) : undefined });
  }

  // A disabled field has no value.
  const values = { ...key.values, ...typed, ...(group.values && groupValuesOf(group.values)) };
  const name = values.id || "ID";
  const commands = [
    createCommand(groupValuesOf(values)),
    quotaCommand(name, values),
    command("api-key create", values.key_name || "NAME", ["-g", name], ...keyFlagsOf(values)),
    xds?.tls && tokenCommand(name, values),
  ];
  return (
    <>
      {done ? (
        <Ready group={id} secret={key.result ?? ""}>
          <JoinCommands group={id} xds={xds} token={done.token} />
        </Ready>
      ) : (
        <Panel>
          <Form
            submit={group.values ? "Continue" : "Create tenant"}
            fieldOf={(path) => keyFieldOf(path) ?? tokenFieldOf(path) ?? groupFieldOf(path)}
            onChange={setTyped}
            onSubmit={submit}
          >
            <Section title="Group" fixed={Boolean(group.values)}>
              <GroupFields id={values.id} />
            </Section>
            <Section title="Quota" fixed={Boolean(key.values)}>
              <QuotaFields />
            </Section>
            <Section title="API key for this group" fixed={Boolean(key.values)}>
              <KeyFields nameLabel="Key name" initialRole="ROLE_EDITOR" />
            </Section>
            {xds?.tls && (
              <Section title="Join token for a data plane">
                <TokenFields xds={xds} />
              </Section>
            )}
            {group.values && (
              <Banner tone="warn">
                {group.uncertain ? `It is not known whether the group ${name} was created.` : `The group ${id} is created.`}{" "}
                {group.result && (limited ? "Its quota is set. " : "Its quota is not confirmed. ")}
                {key.uncertain
                  ? "It is not known whether the key was created."
                  : key.result
                    ? "The key is created."
                    : "It has no key yet."}{" "}
                Continue does only what is missing.
              </Banner>
            )}
            {key.result && <NewKey secret={key.result} />}
          </Form>
        </Panel>
      )}
      <Command text={commands.filter(Boolean).join(" && ")} />
    </>
  );
}

function Section({ title, fixed, children }: { title: string; fixed?: boolean; children: ComponentChildren }) {
  return (
    <fieldset disabled={fixed}>
      <legend>{title}</legend>
      {children}
    </fieldset>
  );
}

function Ready({ group, secret, children }: { group: string; secret: string; children: ComponentChildren }) {
  const element = useRef<HTMLDivElement>(null);
  // The form, which had the focus, is gone.
  useLayoutEffect(() => element.current?.focus(), []);
  return (
    <div ref={element} tabIndex={-1} class="stack">
      <Panel title={`The tenant ${group} is ready`} actions={<a href={groupUrl(group)}>Open the group</a>}>
        <NewKey secret={secret} />
      </Panel>
      <Panel title="Add a data plane">{children}</Panel>
    </div>
  );
}
