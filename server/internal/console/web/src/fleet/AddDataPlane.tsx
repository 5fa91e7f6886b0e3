import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useCan, useQuery } from "../api/hooks";
import type { CreatedJoinToken, ServerInfo } from "../api/types";
import { type Argument, command } from "../format";
import { Field, Form, type Values } from "../ui/Form";
import { Banner, Command, Empty, Loaded, Panel, Time } from "../ui/Page";

/**
 * Proposes the addresses at which another machine reaches the xDS ports, for the user to correct. The browser's host
 * may be a proxy for the console only, so it is the last resort, for a port that listens on all addresses.
 */
function xdsAddresses({ address = "", cluster_addresses = [] }: ServerInfo["xds"] = {}): string {
  const everywhere = /^(0\.0\.0\.0|\[::\])?:\d+$/.test(address);
  const known = cluster_addresses.length > 0 || everywhere ? cluster_addresses : [address];
  const remote = known.filter((hostport) => !/^(127\.|localhost:|\[::1\])/.test(hostport));
  if (remote.length === 0 && everywhere) return location.hostname + address.slice(address.lastIndexOf(":"));
  return [...new Set(remote.length > 0 ? remote : known)].join(",");
}

export function AddDataPlane({ group }: { group: string }) {
  const server = useQuery([], api.serverInfo);
  const allowed = useCan("write", "join-token", group);
  const [token, setToken] = useState<CreatedJoinToken>();
  return (
    <>
      <Panel title="Add a data plane">
        <Loaded query={server}>
          {({ xds }) =>
            token || !xds?.tls ? (
              <JoinCommands group={group} xds={xds} token={token} />
            ) : allowed === false ? (
              <Empty title="Only an admin of this group can create join tokens" />
            ) : (
              <Form
                submit="Create join token"
                disabled={!allowed}
                fieldOf={tokenFieldOf}
                onSubmit={async (values) => setToken(await createToken(group, values))}
              >
                <TokenFields xds={xds} />
              </Form>
            )
          }
        </Loaded>
      </Panel>
      {server.data?.xds?.tls && <Command text={tokenCommand(group)} />}
    </>
  );
}

export const tokenCommand = (group: string, { addresses, ttl, uses }: Values = {}) =>
  command(
    "join-token create --for data-plane",
    ["-g", group],
    ["--servers", addresses?.replaceAll(" ", "")],
    ["--ttl", ttl],
    ["--uses", uses || undefined],
  );

export const tokenFieldOf = (path: string) => (path.startsWith("servers") ? "addresses" : undefined);

/** Creates a join token from the values of TokenFields. */
export const createToken = (group: string, { addresses = "", ttl, uses }: Values) =>
  api.createJoinToken({
    role: "JOIN_ROLE_DATA_PLANE",
    group,
    servers: addresses.split(",").map((address) => address.trim()),
    ttl,
    uses: uses ? Number(uses) : undefined,
  });

export function TokenFields({ xds }: Pick<ServerInfo, "xds">) {
  return (
    <>
      <Field
        label="Server addresses"
        name="addresses"
        required
        initial={xdsAddresses(xds)}
        hint="The xDS ports of servers or relays, as the new machine reaches them. A server's setting xds_advertise sets its own."
      />
      <Field
        label="Valid for"
        name="ttl"
        options={[
          ["3600s", "1 hour"],
          ["86400s", "1 day"],
          ["2592000s", "30 days"],
        ]}
      />
      <Field
        label="Uses"
        name="uses"
        type="number"
        min={1}
        initial="1"
        hint="How many machines may join with it. Empty: any number."
      />
    </>
  );
}

/** The commands that start a data plane. A server without TLS needs no token. */
export function JoinCommands({ group, xds, token }: Pick<ServerInfo, "xds"> & { group: string; token?: CreatedJoinToken }) {
  if (!token) {
    return (
      <StartCommands
        note="This server accepts plaintext on loopback, so no join token is needed. Run one of these on the same machine."
        connection={[
          ["-g", group],
          ["--servers", xds?.address],
        ]}
      />
    );
  }
  return (
    <>
      <Banner tone="ok">
        The join token expires <Time at={token.kept?.expires_at} /> and is not shown again. Whoever has it can read this group's
        configuration, including its private keys.
      </Banner>
      <StartCommands note="Run one of these on the new machine." connection={[["--join-token", token.token]]} />
    </>
  );
}

function StartCommands({ note, connection }: { note: string; connection: Argument[] }) {
  return (
    <div class="form">
      <p>{note} The data plane is listed as soon as it connects.</p>
      <h3>Envoy, run by an agent</h3>
      <Command
        label="Command for Envoy"
        text={command("agent", ...connection, ["--data-dir", "muster-agent"], ["--envoy", "envoy"])}
      />
      <h3>Embedded gateway</h3>
      <Command
        label="Command for the embedded gateway"
        text={command("gateway", ...connection, ["--data-dir", "muster-gateway"])}
      />
    </div>
  );
}
