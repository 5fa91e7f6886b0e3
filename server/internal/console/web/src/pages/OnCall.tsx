// The overview's answers to on-call's questions, from the doctor's report.
import { summaries } from "../api/live";
import type { Diagnosis } from "../api/types";
import { milliseconds } from "../fleet/relays";
import { bytes, capitalize, duration, now, number } from "../format";
import { ObjectLink } from "../objects/ObjectLink";
import { manualUrl } from "../places";
import { groupUrl } from "../router";
import { Facts, Panel, Time } from "../ui/Page";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";

export const groupLink = (id?: string) => id && <a href={groupUrl(id)}>{summaries.value?.get(id)?.group?.name ?? id}</a>;

/** Shows the checks of backups and secrets, whether they passed or not. */
export function Safeguards({ of: findings = [] }: { of: Diagnosis["findings"] }) {
  function results(check: string, manual: string) {
    const own = findings.filter((finding) => finding.check === check);
    if (own.length === 0) return undefined;
    return (
      <>
        {own.map(({ severity, group, message = "" }) => (
          <div key={`${group} ${message}`}>
            <Status tone={severity === "SEVERITY_OK" ? "ok" : severity === "SEVERITY_FAILURE" ? "bad" : "warn"} />
            {group && <>{groupLink(group)}: </>}
            {capitalize(message)}
          </div>
        ))}
        <a href={manualUrl(manual)} target="_blank" rel="noopener">
          About {check}
        </a>
      </>
    );
  }
  const facts = { Backups: results("backups", "docs/operate/backup.md"), Secrets: results("secrets", "docs/operate/secrets.md") };
  if (!facts.Backups && !facts.Secrets) return null;
  return (
    <div class="safeguards">
      <Panel title={facts.Backups ? "Backups and secrets" : "Secrets"}>
        <Facts of={facts} />
      </Panel>
    </div>
  );
}

/** As many as the server reports. */
const mostExpirations = 10;

const expiring: Record<string, string> = {
  certificate: "Server certificate",
  ca: "CA",
  fleet_certificate: "Fleet certificate",
  stored_certificate: "Certificate",
  api_key: "API key",
  join_token: "Join token",
};

export function Expirations({ of: rows }: { of: Diagnosis["expirations"] }) {
  if (!rows) return null;
  const past = (time?: string) => Date.parse(time ?? "") <= now.value;
  return (
    <Panel title="Expires next" actions={rows.length >= mostExpirations && <span class="muted">The first {rows.length}</span>}>
      <Table
        label="Expires next"
        rows={rows}
        id={(_, index) => `${index}`}
        columns={[
          {
            title: "Expires",
            cell: ({ expires_at, warning_at }) => (
              <Status tone={past(expires_at) ? "bad" : past(warning_at) ? "warn" : "ok"}>
                <Time at={expires_at} />
              </Status>
            ),
          },
          { title: "Kind", cell: ({ kind = "" }) => expiring[kind] ?? kind },
          {
            title: "Name",
            class: "text fill line",
            cell: ({ name, display_name, group = "", object }) =>
              object ? <ObjectLink group={group} of={object} /> : (display_name ?? name),
          },
          rows.some(({ group }) => group) && { title: "Group", cell: ({ group }) => groupLink(group) },
        ]}
      />
    </Panel>
  );
}

export function Costs({ of: rows }: { of: Diagnosis["costs"] }) {
  if (!rows) return null;
  return (
    <Panel title="Load by group" actions={<span class="muted">On this server, since it started</span>}>
      <Table
        label="Load by group"
        rows={rows}
        id={({ group = "" }) => group}
        columns={[
          { title: "Group", class: "fill", cell: ({ group }) => groupLink(group) },
          { title: "Compile time", cell: ({ compile_time }) => duration(milliseconds(compile_time)) },
          {
            title: "Compiled size",
            cell: ({ compiled_bytes: size = "0", compiled_limit_bytes: limit }) => (
              <>
                {bytes(Number(size))} {limit && <span class="muted">of {bytes(Number(limit))}</span>}
              </>
            ),
          },
          { title: "Data planes", cell: ({ data_planes }) => number(data_planes) },
        ]}
      />
    </Panel>
  );
}
