// `muster dev` with relays, several groups and simulated data planes.
import assert from "node:assert/strict";
import { eventually, freeOffset, kill, type Processes, setting } from "./processes";

/** It raises an alert, or adds an element, if a page treats it as markup. */
export const markup = `<img src=x onerror=alert(1)><b id="injected">`;

const storefront = {
  services: [
    {
      id: "shop",
      name: "shop",
      hosts: ["shop.example.com"],
      upstream: { nodes: ["10.0.1.11", "10.0.1.12"].map((host) => ({ host, port: 8080 })) },
      routes: [
        {
          id: "catalog",
          name: "catalog",
          uris: ["/catalog/*"],
          methods: ["GET"],
          plugins: { "limit-count": { count: 100, time_window: 60 } },
        },
        {
          id: "orders",
          name: "orders",
          uris: ["/orders/*"],
          plugins: { "key-auth": {}, "proxy-rewrite": { headers: { set: { "X-Area": "orders" } } } },
        },
        { id: "search", name: "search", uris: ["/search"], methods: ["GET", "POST"] },
      ],
    },
    {
      id: "accounts",
      name: "accounts",
      hosts: ["id.example.com"],
      upstream: { nodes: [{ host: "10.0.2.20", port: 9000 }] },
      routes: [{ id: "login", name: "login", uris: ["/login"], methods: ["POST"] }],
    },
  ],
  consumers: [
    { username: "mobile-app", credentials: [{ id: "ios", name: "ios", type: "key-auth", config: { key: "s3cret-of-ios" } }] },
  ],
  global_rules: { "request-id": {} },
};

export const service = (id: string, host = "10.0.3.1") => ({
  services: [{ id, name: id, upstream: { nodes: [{ host, port: 8443 }] } }],
});

const relayPorts = [7960, 7961, 7962];
const devPorts = [7443, 7943, 9080, 9443, 7085, 7180, ...relayPorts];

export type Fixture = Awaited<ReturnType<typeof startFixture>>;

/** Starts `muster dev` as it comes. */
export async function startDev(processes: Processes) {
  const offset = await freeOffset(devPorts);
  const address = (port = 0) => `127.0.0.1:${port + offset}`;
  const keys: Record<string, string> = { dev: "the-key-of-muster-dev" };
  const dev = processes.start(setting("MUSTER"), "dev", "--data-dir=dev", `--listen-offset=${offset}`, `--api-key=${keys.dev}`);
  const link = await dev.printed(/http:\S+#link=\S+(?=\n)/);
  Object.assign(processes.env, { MUSTER_ADDR: address(7443), MUSTER_API_KEY: keys.dev });
  const origin = `http://${address(7443)}`;

  async function api(method: string, path: string, body?: unknown, as = "dev") {
    const response = await fetch(`${origin}/v1/${path}`, {
      method,
      headers: { "X-API-KEY": keys[as] ?? "" },
      body: JSON.stringify(body),
    });
    const result = await response.json();
    assert.ok(response.ok, JSON.stringify(result));
    return result;
  }
  async function apply(group: string, file: object, message: string, as = "ci") {
    const { changes, problems } = await api("POST", `groups/${group}/check-text`, { text: JSON.stringify(file) });
    assert.ok(changes, JSON.stringify(problems));
    return api("POST", `groups/${group}/commit`, { changes, message }, as);
  }
  const counts = async (group: string) =>
    (await api("GET", `groups/${group}/data-planes?facets=true&page_size=1`)).facets.states ?? {};
  const settled = (group: string, want: object) => eventually(async () => assert.deepEqual(await counts(group), want));

  const simulators: ReturnType<Processes["start"]>[] = [];
  const relays = relayPorts.map(address);
  function simulate(process: number, Group: string, Server: string | undefined, Prefix: string, Count: number, more = {}) {
    simulators[process] ??= processes.start(setting("PLANES"));
    simulators[process].child.stdin.write(`${JSON.stringify({ Group, Server, Prefix, Count, Version: "1.40.0", ...more })}\n`);
  }

  const addresses = { xds: address(7943), http: address(9080), echo: address(7180) };
  return { origin, link, keys, api, apply, settled, ...addresses, output: dev.output, simulate, simulators, relays };
}

export async function startFixture(processes: Processes) {
  const dev = await startDev(processes);
  const { keys, api, apply, settled, xds, simulate, simulators, relays } = dev;
  const groups = {
    storefront: "Public traffic of the web shop",
    payments: "Card and wallet APIs",
    partners: "",
    internal: "",
    staging: "",
  };
  for (const [id, description] of Object.entries(groups)) {
    await api("POST", "groups", { id, description, labels: { env: id === "staging" ? "test" : "prod" } });
  }
  const roles = {
    ci: ["editor", "--all-groups"],
    ops: ["admin", "--all-groups"],
    "pay-team": ["editor", "-g", "payments"],
    support: ["viewer", "-g", "storefront"],
  };
  for (const [name, role] of Object.entries(roles))
    keys[name] = await processes.muster(["api-key", "create", name, "--role", ...role]);
  await apply("storefront", storefront, "Import the shop");
  await apply("payments", service("cards"), "Add the card API", "pay-team");
  await apply("partners", service("feeds"), "Add product feeds");
  await apply("internal", service("reports"), "Move reports behind the gateway", "ops");

  for (const [index, id] of ["eu-west", "us-east", "ap-south"].entries()) {
    const flags = [`--relay-id=${id}`, `--data-dir=${id}`, `--xds-addr=${relays[index]}`, `--servers=${xds}`, "--insecure"];
    processes.start(setting("MUSTER"), "relay", ...flags);
  }
  await eventually(async () => assert.equal((await api("GET", "groups/storefront/data-planes")).relays.length, 3));
  simulate(0, "storefront", relays[0], "fra", 48);
  simulate(0, "storefront", relays[1], "iad", 36);
  simulate(0, "storefront", relays[2], "sin", 22);
  simulate(0, "payments", relays[0], "pay-fra", 9);
  simulate(0, "payments", relays[1], "pay-iad", 3, {
    Version: "1.37.0",
    Refuse: "wallets",
    Reason: "cluster service/wallets: unsupported TLS cipher suite",
  });
  simulate(0, "partners", relays[2], "b2b", 6);
  simulate(0, "partners", relays[2], "b2b-slow", 2, { Hang: true });
  simulate(0, "internal", xds, "int", 13);
  simulate(1, "internal", xds, "int-old", 1);
  await Promise.all([
    settled("storefront", { synced: 106 }),
    settled("payments", { synced: 12 }),
    settled("partners", { synced: 8 }),
    settled("internal", { synced: 14 }),
  ]);

  if (simulators[1]) await kill(simulators[1].child);
  await apply("payments", service("wallets"), "Add wallets", "pay-team");
  await apply("partners", service("feeds", "10.0.3.2"), "Move feeds to the new host");
  await apply("storefront", service("images"), "Serve images through the gateway");
  await Promise.all([
    settled("storefront", { synced: 106 }),
    settled("payments", { synced: 9, nacked: 3 }),
    settled("partners", { synced: 6, stale: 2 }),
    settled("internal", { synced: 13, offline: 1 }),
  ]);

  return dev;
}
