// From an alert to its cause, in a group whose services have neither ids nor health checks.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { markup, startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Awaited<ReturnType<typeof startDev>>;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let application: Server;
let clients: ReturnType<typeof setInterval>;

const open = (path: string) => page.goto(`${muster.origin}/console/${path}`);
const heading = (name: string) => page.getByRole("heading", { name, exact: true }).waitFor();
const texts = async (table: string) => (await rows(page, table).allInnerTexts()).map((text) => text.replace(/\s+/g, " ").trim());

before(async () => {
  muster = await startDev(processes);
  application = createServer((request, response) => response.writeHead(request.url === "/ledger" ? 500 : 200).end());
  await once(application.listen(0, "127.0.0.1"), "listening");
  const [alive, closed] = [(application.address() as AddressInfo).port, 1];
  const ports = { harbour: [closed], lighthouse: [alive, closed], ledger: [alive], "docks/v2": [alive] };
  const services = Object.entries(ports).map(([name, ports]) => ({
    name,
    upstream: { nodes: ports.map((port) => ({ host: "127.0.0.1", port })) },
    routes: [{ name: "all", uris: [`/${name}`] }],
  }));
  await processes.muster(["apply", "-", "--wait"], JSON.stringify({ services }));
  const gateway = `http://127.0.0.1:${Number(new URL(muster.origin).port) - 7443 + 9080}`;
  clients = setInterval(() => {
    for (const path of ["harbour", "harbour", "lighthouse", "ledger", "nowhere"]) {
      fetch(`${gateway}/${path}`)
        .then((response) => response.text())
        .catch(() => {});
    }
  }, 200);
  browser = await launch();
  profile = await newProfile(browser, { viewport: { width: 1440, height: 900 } });
  page = await profile.context.newPage();
  await open("");
  await signIn(page, muster.keys.dev ?? "");
  await muster.api("GET", "groups/default/traffic");
});

afterEach(() => assert.deepEqual(profile.faults.splice(0), []));

after(async () => {
  clearInterval(clients);
  await browser?.close();
  await processes.stop();
  application?.close();
});

test("the overview is red for an outage, shows every problem whole, and leads to the service", async () => {
  const finding = page.getByRole("list", { name: "Findings" }).getByRole("listitem").filter({ hasText: "harbour" });
  await eventually(async () => {
    await open("");
    await finding.waitFor({ timeout: 3000 });
    await link(page, "1 upstream degraded").waitFor({ timeout: 3000 });
  });
  await see(page.getByRole("region", { name: "Groups" }).locator(".status.bad"), "1 with problems");
  for (const width of [1100, 1280, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    const cell = rows(page, "Groups").locator("td").filter({ hasText: "1 upstream down" });
    assert.ok(await cell.evaluate((td) => td.scrollWidth <= td.clientWidth), `the problems are cut at ${width}`);
  }
  assert.doesNotMatch(await finding.innerText(), /muster /);
  await inspect(page, "oncall-overview");
  await link(finding, "Go to Upstream health").click();
  await see(rows(page, "Nodes that are down").filter({ hasText: "harbour" }), "connections fail");
  await page.goBack();
  await link(finding, "service/harbour").click();
  await see(page, "The upstream of service/harbour has no healthy node on 1 data plane");
  await link(page, "Trace a request").click();
  await see(page.getByRole("alert"), "Forwarded to an upstream that is down");
});

test("a service without checks is never healthy", async () => {
  await open("groups/default?kind=service");
  const health = async () => (await texts("Objects")).map((text) => text.replace(/ any host.*/, ""));
  const want = ["docks/v2 not checked", "echo not checked", "harbour down", "ledger not checked", "lighthouse degraded"];
  await eventually(async () => assert.deepEqual(await health(), want));
});

test("traffic tells the gateway's errors from the application's", async () => {
  await open("groups/default/traffic");
  const causes = async () => (await texts("Errors by status")).map((text) => text.replace(/ [\d,]+ [\d.]+ %$/, ""));
  await eventually(async () => assert.deepEqual(await causes(), ["503 gateway", "500 application", "404 gateway"]));
  await see(rows(page, "Traffic of services").filter({ hasText: "harbour" }), "503 by gateway");
  await see(rows(page, "Traffic of services").filter({ hasText: "ledger" }), "500 by application");
  await inspect(page, "oncall-traffic");
  await link(page, "ledger").click();
  await eventually(async () => assert.deepEqual(await causes(), ["500 application"]));
  assert.match(await processes.muster(["top", "service/harbour"]), /503 by gateway\n[\s\S]*\n503 +gateway +\d+ +100\.0%/);
});

test("errors that a data plane does not describe are unknown", async () => {
  const at = new Date().toISOString();
  const total = { requests: "20", errors: "10", error_counts: [{ status: 502, requests: "4" }] };
  const json = { counting_since: at, since: at, until: at, total, points: [{ at, covered_data_planes: 1 }] };
  await page.route("**/api/v1/groups/default/traffic*", (call) => call.fulfill({ json }));
  await open("groups/default/traffic");
  await see(page, "Unknown: the data plane did not report this");
  assert.deepEqual(await texts("Errors by status"), ["unknown unknown 6 30 %", "502 unknown 4 20 %"]);
  await page.unrouteAll();
});

test("a URL can name its object", async () => {
  for (const [path, title] of [
    ["service/harbour", "service/harbour"],
    ["service/docks/v2", "service/docks/v2"],
    ["service/docks%2Fv2", "service/docks/v2"],
    ["route/docks/v2/all", "route/all"],
  ] as const) {
    await open(`groups/default/objects/${path}`);
    await heading(title);
  }
  await see(page.getByRole("list", { name: /^Path of/ }), "/docks/v2");
  await open("groups/default/history?kind=service&id=harbour");
  await eventually(async () => assert.equal(await rows(page, "Revisions").count(), 1));
  await open(`groups/default/objects/service/${encodeURIComponent(markup)}`);
  await see(page, "There is no such object");
  await see(page, markup);
});

test("an ambiguous name offers its objects, and an id takes precedence", async () => {
  await open("groups/default/objects/route/all");
  await heading("4 objects are called route/all");
  await inspect(page, "oncall-ambiguous");
  await link(rows(page, "Objects with this name").filter({ hasText: "service/ledger" }), "all").click();
  await see(page.getByRole("list", { name: /^Path of/ }), "service/ledger");
  await muster.apply("default", { routes: [{ id: "all", uri: "/by-id", service_id: "echo" }] }, "", "dev");
  await open("groups/default/objects/route/all");
  await see(page.getByRole("list", { name: /^Path of/ }), "/by-id");
});

test("a page that was opened by name follows a renaming", async () => {
  await open("groups/default/objects/service/ledger");
  await page.getByRole("textbox", { name: "YAML" }).getByText("name: ledger").click();
  await page.keyboard.press("End");
  await page.keyboard.insertText("-old");
  await button(page, "Review changes").click();
  await button(page, "Publish").click();
  await heading("service/ledger-old");
});

test("a URL can name its group", async () => {
  await muster.api("POST", "groups", { id: "g-17", name: "quay" });
  await open("groups/quay/history?q=x");
  await page.waitForURL(/groups\/g-17\/history\?q=x$/);
  await heading("quay");
  await open("data-planes?group=quay");
  await page.waitForURL(/group=g-17$/);
});

test("the editor takes a name for a reference", async () => {
  await open("groups/default/new?kind=route");
  const write = async (service: string) => {
    await page
      .getByRole("textbox", { name: "YAML" })
      .fill(`routes:\n  - {name: berth, uris: [/berth], service_id: ${service}}\n`);
    await button(page, "Review changes").click();
  };
  await write("harbor");
  await see(page.getByRole("list", { name: "Problems" }), "does not exist");
  await write("harbour");
  await button(page, "Publish").click();
  await page.waitForURL(/diff/);
  await open("groups/default/objects/route/harbour/berth");
  await see(page.getByRole("list", { name: /^Path of/ }), "service/harbour");
});
