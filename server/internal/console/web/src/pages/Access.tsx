import { useState } from "preact/hooks";
import { generateKey, KeyFields, keyFieldOf, NewKey } from "../access/keys";
import * as api from "../api/calls";
import { useCan, useQuery } from "../api/hooks";
import { summaries } from "../api/live";
import { caller } from "../api/session";
import type { ApiKey, Grant } from "../api/types";
import { command, enumWord, every } from "../format";
import { ConfirmButton, Field, Form, type Values } from "../ui/Form";
import { Command, Empty, Header, Loaded, Panel, Tags, Time } from "../ui/Page";
import { type Column, Table } from "../ui/Table";

function grantColumns<T>(grantOf: (row: T) => Grant | undefined): Column<T>[] {
  const scope = ({ all_groups, groups, labels = {} }: Grant = {}) =>
    all_groups ? "All groups" : <Tags of={groups ?? Object.entries(labels).map(([name, value]) => `${name}=${value}`)} />;
  const role = ({ role, rules = [], owners = [] }: Grant = {}) =>
    [enumWord(role, "ROLE_"), ...rules.map((r) => `${r.verb}:${r.kind}`), ...owners.map((owner) => `owner:${owner}`)].join(" + ");
  return [
    { title: "Role", cell: (row) => role(grantOf(row)) },
    { title: "Groups", class: "text fill line", cell: (row) => scope(grantOf(row)) },
  ];
}

export function Access() {
  const admin = useCan("write", "api-key");
  const grants = caller.value?.grants ?? [];
  return (
    <>
      <Header title="Access" />
      <Panel title={`Your roles as ${caller.value?.name}`}>
        <Table label="Your roles" rows={grants} id={(_, index) => `${index}`} columns={grantColumns<Grant>((grant) => grant)} />
      </Panel>
      {admin && <ApiKeys />}
      {grants.some((grant) => grant.role === "ROLE_ADMIN") && <JoinTokens />}
      {admin === false && <p class="muted">Only an admin of all groups can see and create API keys.</p>}
      <Command
        text={
          admin
            ? `${command("api-key list")} && ${command("join-token list")}`
            : command("auth can-i --why", "read", "route", ["-g", [...(summaries.value?.keys() ?? [])][0]])
        }
      />
    </>
  );
}

function ApiKeys() {
  const keys = useQuery([], api.apiKeys, { refresh: every(30) });
  const [creating, setCreating] = useState(false);
  const [secret, setSecret] = useState("");
  const groups = [...(summaries.value?.keys() ?? [])].sort().map((id): [string, string] => [id, id]);
  async function create(values: Values) {
    const { secret, key } = await generateKey(
      values,
      values.group === "*" ? { all_groups: true } : { groups: [values.group ?? ""] },
    );
    await api.createApiKey(key);
    setSecret(secret);
    setCreating(false);
    keys.reload();
  }
  const revoke = ({ name = "", revoked }: ApiKey) =>
    revoked ? (
      "revoked"
    ) : (
      <ConfirmButton
        question={`Revoke the API key ${name}? Whatever uses it loses access at once.`}
        run={() => api.revokeApiKey(name).then(keys.reload)}
      >
        Revoke
      </ConfirmButton>
    );
  return (
    <Panel
      title="API keys"
      actions={
        <button type="button" aria-expanded={creating} onClick={() => setCreating(!creating)}>
          {creating ? "Cancel" : "New key"}
        </button>
      }
    >
      {creating && (
        <Form submit="Create key" fieldOf={keyFieldOf} onSubmit={create}>
          <KeyFields nameLabel="Name">
            <Field label="Group" name="group" options={[...groups, ["*", "All groups and the cluster"]]} />
          </KeyFields>
        </Form>
      )}
      {secret && <NewKey secret={secret} />}
      <Loaded query={keys}>
        {({ keys: stored = [], file_keys: inFile = [] }) => (
          <Table
            label="API keys"
            rows={[...stored, ...inFile]}
            id={(key, index) => `${key.name} ${key.created_at ?? index}`}
            columns={[
              { title: "Name", cell: (key) => key.name },
              ...grantColumns<ApiKey>((key) => key.grant),
              {
                title: "Created by",
                class: "optional",
                cell: (key) => (inFile.includes(key) ? "this server's key file" : key.created_by),
              },
              { title: "Last used (to the hour)", class: "optional", cell: (key) => <Time at={key.used_at} /> },
              { title: "Expires", class: "optional", cell: (key) => (key.expires_at ? <Time at={key.expires_at} /> : "never") },
              { title: "Action", class: "text end", cell: revoke },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

/** The id by which the command line names a token: the first four bytes of its hash. */
const tokenId = (sha256 = "") =>
  Array.from(atob(sha256).slice(0, 4), (c) => c.charCodeAt(0).toString(16).padStart(2, "0")).join("");

function JoinTokens() {
  const query = useQuery([], api.joinTokens, { refresh: every(30) });
  return (
    <Panel title="Join tokens">
      <Loaded query={query}>
        {({ tokens }) =>
          tokens ? (
            <Table
              label="Join tokens"
              rows={tokens}
              id={(token) => token.sha256 ?? ""}
              columns={[
                { title: "ID", cell: (token) => <code>{tokenId(token.sha256)}</code> },
                { title: "For", cell: (token) => enumWord(token.role, "JOIN_ROLE_") },
                { title: "Group", class: "fill", cell: (token) => token.group },
                { title: "Created by", class: "optional", cell: (token) => token.created_by },
                { title: "Uses left", class: "optional", cell: (token) => token.uses ?? "any" },
                { title: "Expires", cell: (token) => <Time at={token.expires_at} /> },
                {
                  title: "Action",
                  class: "text",
                  cell: ({ sha256 }) => (
                    <ConfirmButton
                      question={`Revoke the join token ${tokenId(sha256)}? Certificates that it gave stay valid.`}
                      run={() => api.revokeJoinToken(sha256).then(query.reload)}
                    >
                      Revoke
                    </ConfirmButton>
                  ),
                },
              ]}
            />
          ) : (
            <Empty title="No valid join tokens">To create one, open a group and choose Add a data plane.</Empty>
          )
        }
      </Loaded>
    </Panel>
  );
}
