// Lists and pages of objects, in a group with 200 services without ids, a dead service and traffic. The tests share
// the group, and run in order.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Awaited<ReturnType<typeof startDev>>;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let clients: ReturnType<typeof setInterval>;

const areas = ["billing", "catalog", "identity", "media", "orders", "partners", "search", "shipping", "support", "warehouse"];
const parts =
  "admin api archive audit batch cache events export feed files import jobs mobile notes reports rules stats sync tags web";
const names = areas.flatMap((area) => parts.split(" ").map((part) => `${area}-${part}`));
/** Nothing listens on these ports of the loopback address. */
const closed = [1, 2];

function serviceOf(name: string, index: number, echo: number) {
  const [area, part] = name.split("-");
  const ports = { "billing-api": closed, "catalog-api": [echo, closed[0]] }[name] ?? [echo];
  const checked = part === "api" || index % 7 === 0;
  const active = { type: "tcp", healthy: { interval: 1 }, unhealthy: { interval: 1, tcp_failures: 1 } };
  return {
    name,
    hosts: [`${area}.example.com`],
    path_prefix: `/${part}`,
    labels: name === "media-web" ? { "commit-id": "c".repeat(40) } : {},
    plugins:
      part === "api"
        ? { cors: {}, "limit-count": { count: 100000, time_window: 60 } }
        : part === "admin"
          ? { "key-auth": {} }
          : {},
    upstream: { nodes: ports.map((port) => ({ host: "127.0.0.1", port })), ...(checked && { checks: { active } }) },
    routes: [
      { name: `${name}-read`, methods: ["GET"], uris: ["/v1/*"] },
      ...(part === "api"
        ? [
            {
              name: `${name}-write`,
              methods: ["POST", "PUT"],
              uris: ["/v1/:id"],
              plugins: { "ip-restriction": { whitelist: ["127.0.0.0/8"] } },
            },
          ]
        : []),
    ],
  };
}

async function certificate(host: string, days: number) {
  const subject = `-subj /CN=${host} -addext subjectAltName=DNS:${host}`;
  await processes.shell(
    `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days ${days} ${subject} -keyout key -out cert`,
  );
  const [certificate, key] = ["cert", "key"].map((file) => readFileSync(join(processes.dir, file), "utf8"));
  return { snis: [host], certificates: [{ certificate, key }] };
}

const open = (path: string) => page.goto(`${muster.origin}/console/${path}`);
const cells = (table: string, column: number) => rows(page, table).locator(`td:nth-child(${column})`).allInnerTexts();
const row = (table: string, name: string) =>
  rows(page, table)
    .filter({ has: page.getByRole("link", { name, exact: true }) })
    .first();
const flow = () => page.getByRole("list", { name: /^Path of/ });

/** Inspects a page on a wide and a narrow screen. */
async function look(name: string, fullPage = true) {
  for (const [suffix, width] of [
    ["-narrow", 390],
    ["", 1440],
  ] as const) {
    await page.setViewportSize({ width, height: 900 });
    await inspect(page, name + suffix, fullPage);
    const text = `${await page.title()} ${await page.locator("body, .cm-content").allInnerTexts()}`;
    assert.doesNotMatch(text, /[0-9a-f]{40}|[0-9a-f]{8}…/, name);
  }
}

before(async () => {
  muster = await startDev(processes);
  const port = (standard: number) => Number(new URL(muster.origin).port) - 7443 + standard;
  const ssls = [
    await certificate("billing.example.com", 300),
    await certificate("orders.example.com", 5),
    await certificate("media.example.com", 80),
  ];
  const consumers = [
    { username: "mobile-app", credentials: [{ name: "ios", type: "key-auth", config: { key: "s3cret-of-ios" } }] },
  ];
  const services = names.map((name, index) => serviceOf(name, index, port(7180)));
  await processes.muster(
    ["apply", "-", "--wait", "-m", "Import the APIs"],
    JSON.stringify({ services, ssls, consumers, global_rules: { "request-id": {} } }),
  );
  let sent = 0;
  clients = setInterval(() => {
    const area = areas[[4, 1, 4, 0, 1, 4, 6, 2][sent++ % 8] ?? 0];
    const headers = { Host: `${area}.example.com` };
    request({ host: "127.0.0.1", port: port(9080), method: sent % 3 ? "GET" : "POST", path: "/api/v1/17", headers }, (response) =>
      response.resume(),
    )
      .on("error", () => {})
      .end();
  }, 40);
  browser = await launch();
  profile = await newProfile(browser, { viewport: { width: 1440, height: 900 } });
  page = await profile.context.newPage();
  await open("");
  await signIn(page, muster.keys.dev ?? "");
  // Data planes count from the first request for figures on.
  await muster.api("GET", "groups/default/traffic");
});

afterEach(() => assert.deepEqual(profile.faults.splice(0), []));

after(async () => {
  clearInterval(clients);
  await browser?.close();
  await processes.stop();
});

test("the overview and doctor name the service that is down", async () => {
  await see(page, "1 upstream down");
  await see(page, "1 upstream degraded");
  await eventually(async () => {
    await open("");
    await page.getByText("service/billing-api has no healthy node on 1 of 1 data planes").waitFor({ timeout: 5000 });
  });
  await look("apis-overview");
  await link(page, "1 upstream down").click();
  await eventually(async () =>
    assert.deepEqual(await cells("Unhealthy upstreams", 1), ["service/billing-api", "service/catalog-api"]),
  );
  await look("upstreams");
});

test("services are in the order of their names, with their health", async () => {
  await open("groups/default?kind=service");
  await see(row("Objects", "billing-api"), "down");
  await see(row("Objects", "catalog-api"), "degraded");
  await see(row("Objects", "identity-api"), "healthy");
  await see(row("Objects", "billing-archive"), "not checked");
  const sorted = [...names, "echo"].sort();
  assert.deepEqual(await cells("Objects", 1), sorted.slice(0, 100));
  await look("services", false);
  await link(page, "Name").click();
  await eventually(async () => assert.deepEqual(await cells("Objects", 1), sorted.toReversed().slice(0, 100)));
});

test("the health filter finds the services that are down or degraded", async () => {
  await open("groups/default?kind=service");
  const listed = (...want: string[]) => eventually(async () => assert.deepEqual(await cells("Objects", 1), want));
  await page.getByRole("combobox", { name: "Health" }).selectOption("down or degraded");
  await listed("billing-api", "catalog-api");
  await page.getByRole("link", { name: "Routes 4", exact: true }).waitFor();
  await look("services-unhealthy", false);
  await page.getByRole("combobox", { name: "Health" }).selectOption("degraded");
  await listed("catalog-api");
  await page.getByRole("searchbox").fill("billing");
  await see(page, "No object matches");
  await open("groups/default?kind=service&health=not-checked");
  await see(page, /1–100 of 1\d\d/);
  await link(page, "Next").click();
  await see(page, /101–1\d\d of/);
  assert.deepEqual([...new Set(await cells("Objects", 2))], ["not checked"]);
});

test("every page is live, and leads to its neighbours", async () => {
  await open("groups/default?kind=service");
  await link(page, "Next").click();
  await see(page, "101–200 of 201");
  await see(rows(page, "Objects"), "search-notes");
  await processes.muster(["delete", "service/search-notes", "--yes"]);
  await see(page, "101–200 of 200");
  assert.equal(await row("Objects", "search-notes").count(), 0);
  await page.reload();
  await link(page, "Previous").click();
  await see(page, "1–100 of 200");
});

test("routes show the host and service that they inherit, and are found by them", async () => {
  await open("groups/default?kind=route");
  await see(row("Objects", "billing-api-read"), "billing.example.com");
  await see(row("Objects", "billing-api-read"), "GET /api/v1/*");
  await see(row("Objects", "billing-api-read"), /^billing-api$/);
  await look("routes", false);
  await page.getByRole("searchbox").fill("orders.example.com /api");
  await eventually(async () => assert.deepEqual(await cells("Objects", 1), ["orders-api-read", "orders-api-write"]));
});

test("certificates are sorted by name or expiry", async () => {
  await open("groups/default?kind=ssl&q=example.com");
  const order = (...hosts: string[]) =>
    eventually(async () =>
      assert.deepEqual(
        await cells("Objects", 1),
        hosts.map((host) => `${host}.example.com`),
      ),
    );
  await order("billing", "media", "orders");
  await link(page, "Expires").click();
  await order("orders", "media", "billing");
  await see(row("Objects", "orders.example.com"), "in 4 days");
  await look("certificates");
});

test("a route's page shows its way to the nodes, and traces it", async () => {
  await open("groups/default?kind=route&q=billing-api");
  await link(page, "billing-api-write").click();
  await see(page, "The upstream of service/billing-api has no healthy node on 1 data plane");
  const steps = (await flow().getByRole("listitem").allInnerTexts()).map((text) => text.replace(/\s+/g, " "));
  assert.deepEqual(steps, [
    "Host and path billing.example.com POST, PUT /api/v1/:id",
    "Plugins, in order 1 request-id global_rule/request-id 2 cors service/billing-api 3 ip-restriction this route 4 limit-count service/billing-api",
    "Upstream service/billing-api down 127.0.0.1:1 down 127.0.0.1:2 down",
  ]);
  assert.match(await page.title(), /^route\/billing-api-write/);
  await see(page.getByRole("list", { name: "Revisions of this object" }), "Import the APIs");
  await see(page.locator(".measure").nth(1), "100 %");
  await look("route");
  await link(page, "Trace a request").click();
  await see(page.getByRole("alert"), "Forwarded to an upstream that is down");
  await see(flow(), "route/billing-api-write");
  await look("trace-down");
});

test("a service's page has its nodes, routes and history", async () => {
  await open("groups/default?kind=route&q=catalog-api-read");
  await link(page, "catalog-api").click();
  await see(flow(), "degraded");
  await eventually(async () => assert.deepEqual(await cells("Routes", 1), ["catalog-api-read", "catalog-api-write"]));
  await see(page, /Counting since .* on 1 of 1 connected data plane/);
  await see(page.locator(".measure").first(), /[1-9][\d,]* requests/);
  await look("service");
  await link(page, "catalog-api-read").click();
  await link(page.getByRole("definition"), "service/catalog-api").click();
  await button(page, "Delete…").click();
  await see(page, "Delete service/catalog-api");
  await see(page, "route/catalog-api-read");
  await look("service-deletion");
});

test("the traffic of the group names the service that fails", async () => {
  await open("groups/default/traffic");
  await see(rows(page, "Traffic of services").filter({ hasText: "billing-api" }), "100");
  await look("apis-traffic");
});

test("the editor shows derived ids as names, and keeps them", async () => {
  await open("groups/default?kind=route&q=media-web");
  await link(page, "media-web-read").click();
  const editor = page.getByRole("textbox", { name: "YAML" });
  await see(editor, /service_id: media-web$/);
  await button(page, "Review changes").waitFor();
  await editor.getByText("name: media-web-read").click();
  await page.keyboard.press("End");
  await page.keyboard.insertText("-all");
  await button(page, "Review changes").click();
  await button(page, "Publish").click();
  await page.getByRole("heading", { name: "route/media-web-read-all", exact: true }).waitFor();
  assert.equal(await processes.shell("muster get routes --search media-web | grep -c ^route/"), "1");
  await link(page.getByRole("definition"), "service/media-web").click();
  await see(editor, `commit-id: ${"c".repeat(40)}`);
});

test("a consumer's page has its credentials", async () => {
  await open("groups/default/objects/consumer/mobile-app");
  await link(rows(page, "Credentials"), "mobile-app/ios").click();
  await link(page.getByRole("definition"), "consumer/mobile-app").waitFor();
  await look("credential");
});

test("history and audit name a deleted service", async () => {
  await open("groups/default/history?q=search-notes");
  await see(rows(page, "Revisions").first(), "service/search-notes");
  await look("apis-history");
  await rows(page, "Revisions").first().getByRole("link").first().click();
  await page.waitForURL(/diff/);
  await see(page, "service/search-notes");
  await look("apis-diff");
  await open("audit");
  await see(page, "service/search-notes");
  await look("apis-audit");
  await open("groups/default/data-planes");
  await link(page, "gateway-1").click();
  await see(page, "service/billing-api");
  await look("apis-data-plane");
});
