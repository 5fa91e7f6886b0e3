import * as api from "../api/calls";
import { useCan, useQuery } from "../api/hooks";
import type { DataPlaneDetails } from "../api/types";
import { capitalize, command, number, plural, rev } from "../format";
import { Changes } from "../group/Changes";
import { kindOf, kinds, titleOf } from "../objects";
import { useSides } from "../rollout/marks";
import { groupUrl, navigate } from "../router";
import { ConfirmButton } from "../ui/Form";
import { Banner, Command, Facts, Loaded, Panel, Time, useTitle } from "../ui/Page";
import { DataPlaneStatus } from "../ui/Status";
import { Table } from "../ui/Table";
import { fleetVersion, Labels } from "./DataPlanes";
import { RefusalBanner } from "./Refusals";

export function DataPlanePage({ group, id }: { group: string; id: string }) {
  const query = useQuery([group, id], () => api.dataPlane(group, id), { refresh: fleetVersion(group) });
  useTitle(id);
  return (
    <>
      <Loaded query={query}>{(details) => <Details group={group} id={id} details={details} />}</Loaded>
      <Command text={command("dp show", id, ["-g", group])} />
    </>
  );
}

function Details({ group, id, details }: { group: string; id: string; details: DataPlaneDetails }) {
  const { data_plane: plane = {}, objects = [], pending, refused, not_comparable } = details;
  const forget = useCan("write", "data-plane", group) && plane.state === "DATA_PLANE_STATE_OFFLINE" && (
    <ConfirmButton
      question={`Remove ${id} from the list? It is listed again when it connects.`}
      run={() => api.forgetDataPlane(group, id).then(() => navigate(groupUrl(group, "/data-planes")))}
    >
      Forget
    </ConfirmButton>
  );
  const side = useSides(group)?.(plane);
  // One object can be behind several xDS resources.
  const refusals = new Map(plane.refusals?.map((r) => [JSON.stringify([r.objects?.[0] ?? r.resource_name, r.detail]), r]));
  const warnings = [
    ...(plane.warnings ?? []),
    ...(plane.failing_dependencies ?? []).map(({ kind, address, cause, dropped_lines: dropped = 0 }) => {
      switch (kind) {
        case "envoy":
        case "gateway":
          return `It reached the limit on ${address}: ${cause}`;
        case "log":
          return `It cannot write all log lines to ${address}: ${cause}. Dropped lines: ${dropped}.`;
        case "registry":
          return `The registry at ${address} is failing: ${cause}. Check it, and its entry in the data plane's --registries-file.`;
        case "discovery":
          return `It cannot discover all nodes of ${address}: ${cause}. Check the upstream's service_name, and the service's instances.`;
        default:
          return `${kind} at ${address} is failing: ${cause}`;
      }
    }),
    ...(details.pending_secrets ?? []).map((key) => `It may still have previous secrets of ${titleOf(key)}`),
    ...(plane.upstream_health?.down ?? []).map(
      ({ cluster, cluster_display_name: name = cluster, address = "every node" }) => `${name}: ${address} is down`,
    ),
  ];
  return (
    <>
      {[...refusals].map(([key, refusal]) => (
        <RefusalBanner key={key} group={group} refusal={refusal} />
      ))}
      {warnings.length > 0 && (
        <Banner tone="warn">
          {warnings.map((warning) => (
            <div key={warning}>{warning}</div>
          ))}
        </Banner>
      )}
      <div class="columns">
        <Panel title={id} actions={forget}>
          <Facts
            of={{
              State: <DataPlaneStatus of={plane} />,
              Revision: `${rev(plane.revision)} of ${rev(plane.group_revision)}`,
              "Side of the rollout": side,
              Labels: plane.labels && <Labels of={plane} />,
              Version: plane.user_agent,
              Machine: plane.hostname,
              Address: plane.address,
              Path: [plane.server, ...(plane.hops ?? []).map((hop) => hop.relay)].join(" → "),
              Connected: plane.connected_at && <Time at={plane.connected_at} />,
              "Last seen": plane.last_seen && <Time at={plane.last_seen} />,
              "Certificate expires": plane.certificate && <Time at={plane.certificate.not_after} />,
            }}
          />
        </Panel>
        <Panel title="Objects">
          {not_comparable && <Banner tone="warn">{capitalize(not_comparable)}</Banner>}
          <Table
            label="Objects"
            rows={objects}
            id={({ kind = "" }) => kind}
            columns={[
              { title: "Kind", cell: ({ kind }) => kinds[kindOf({ kind })]?.title },
              { title: "Expected", cell: ({ expected }) => number(expected) },
              !not_comparable && { title: "Acknowledged", cell: ({ acknowledged }) => number(acknowledged) },
            ]}
          />
        </Panel>
      </div>
      {refused && (
        <Panel title="Refused changes">
          <Changes group={group} changes={refused} />
        </Panel>
      )}
      {pending && (
        <Panel title={`${plural(details.pending_total, "change")} not acknowledged`}>
          <Changes group={group} changes={pending} />
        </Panel>
      )}
    </>
  );
}
