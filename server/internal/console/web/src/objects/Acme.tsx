// The certificates that the servers obtain for the names of ssls with acme.
import * as api from "../api/calls";
import { type Result, useQuery } from "../api/hooks";
import type { AcmeName, AcmeNames } from "../api/types";
import { enumWord, every, number } from "../format";
import { versionOf } from "../group/state";
import { type Body, bodyOf } from "../objects";
import { Failure, Panel, Time } from "../ui/Page";
import { Status, type Tone } from "../ui/Status";
import { Table } from "../ui/Table";

/** The worst state comes first. */
const tones: Record<string, Tone> = { expired: "bad", failing: "bad", pending: "warn", issued: "ok" };
const stateOf = ({ state }: AcmeName) => enumWord(state, "ACME_STATE_");

/** Loads a group's names, if they are wanted. A failure changes their state without a revision. */
export const useAcmeNames = (group: string, wanted: boolean) =>
  useQuery<AcmeNames>([group, wanted], async () => (wanted ? api.acmeNames(group) : {}), {
    refresh: wanted && [versionOf(group), every(5)],
  });

/** Returns the entries for the names of an ssl. Several ssls may share an entry. */
function namesOf({ data }: Result<AcmeNames>, { acme, snis = [] }: Body) {
  const own = new Set(snis.map((name) => name.toLowerCase()));
  return data?.names?.filter(({ issuer, name = "" }) => issuer === acme && own.has(name)) ?? [];
}

/** The issuer of an ssl, and the worst state of its names with one reason. */
export function AcmeMark({ query, of }: { query: Result<AcmeNames>; of: Body }) {
  const names = namesOf(query, of);
  const state = Object.keys(tones).find((state) => names.some((name) => stateOf(name) === state));
  const worst = names.filter((name) => stateOf(name) === state);
  return (
    <>
      {of.acme}{" "}
      <Status tone={tones[state ?? ""] ?? "off"}>
        {worst.length < names.length && `${number(worst.length)} of ${number(names.length)} `}
        {state ?? "unknown"}
      </Status>{" "}
      <span class="muted">{worst[0]?.reason}</span>
    </>
  );
}

/** Each name of the ssl with this id; nothing unless it has acme. */
export function AcmePanel({ group, id, revision }: { group: string; id: string; revision?: string }) {
  const stored = useQuery([group, id], () => api.resources(group, { kinds: "ssl", ids: id }), { refresh: revision });
  const ssl = bodyOf(stored.data?.resources?.[0]?.resource);
  const query = useAcmeNames(group, Boolean(ssl.acme));
  if (!ssl.acme || ssl.status === 0) return null;
  return (
    <Panel title={`Certificates from issuer ${ssl.acme}`}>
      <Failure error={query.error} />
      <Table
        label="Certificates"
        rows={namesOf(query, ssl)}
        id={({ name = "" }) => name}
        columns={[
          { title: "Name", cell: ({ name }) => <code>{name}</code> },
          { title: "State", cell: (name) => <Status tone={tones[stateOf(name)] ?? "off"}>{stateOf(name)}</Status> },
          { title: "Expires", cell: ({ expires_at }) => (expires_at ? <Time at={expires_at} /> : "self-signed") },
          { title: "Next attempt", class: "optional", cell: ({ next_attempt_at: at }) => at && <Time at={at} /> },
          { title: "Reason", class: "line text fill", cell: ({ reason }) => reason },
        ]}
      />
    </Panel>
  );
}
