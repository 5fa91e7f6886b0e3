// The traffic of the two gateways of `muster dev`, with real requests.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { inspect, launch, link, newProfile, rows, see } from "./browser";
import { eventually, freeOffset, Processes, setting } from "./processes";

/** Above the ports of pages.test.ts, and below those that the system assigns. */
const shift = 12_000;
const gateways = [0, 1];

const processes = new Processes();
let browser: Browser;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let offset: number;
let sending: ReturnType<typeof setInterval>;

const open = (path: string) => page.goto(`http://127.0.0.1:${7443 + offset}/console/${path}`);
const route = (name: string, uri: string, status: number, delay = 0) => ({
  name,
  uris: [uri],
  plugins: { "fault-injection": { abort: { http_status: status }, ...(delay && { delay: { duration: delay } }) } },
});

before(async () => {
  const ports = [7443, 7943, 7180, ...gateways.flatMap((n) => [9080 + n, 9443 + n, 7085 + n])];
  offset = shift + (await freeOffset(ports.map((port) => port + shift)));
  const dev = processes.start(setting("MUSTER"), "dev", "--data-dir=dev", "--gateways=2", `--listen-offset=${offset}`);
  const signInLink = await dev.printed(/http:\S+#link=\S+(?=\n)/);
  Object.assign(processes.env, {
    MUSTER_ADDR: `127.0.0.1:${7443 + offset}`,
    MUSTER_API_KEY: readFileSync(join(processes.dir, "dev/api-key"), "utf8").trim(),
  });
  const services = [
    { name: "orders", routes: [route("list orders", "/orders", 200), route("create order", "/orders/new", 401)] },
    { name: "payments/v2", routes: [route("pay", "/pay", 503)] },
    { name: "reports", routes: [route("monthly", "/reports", 200, 0.3)] },
  ];
  await processes.muster(["apply", "-"], JSON.stringify({ services }));
  await processes.muster(["wait", "--min-data-planes=2"]);
  const paths = ["/orders", "/orders", "/orders", "/orders/new", "/pay", "/pay", "/reports", "/nowhere"];
  sending = setInterval(() => {
    for (const [index, path] of paths.entries()) {
      fetch(`http://127.0.0.1:${9080 + (index % 2) + offset}${path}`)
        .then((response) => response.text())
        .catch(() => {});
    }
  }, 500);
  browser = await launch();
  profile = await newProfile(browser, { viewport: { width: 1440, height: 900 } });
  page = await profile.context.newPage();
  await page.goto(signInLink);
  await see(page, "Live");
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  clearInterval(sending);
  await browser?.close();
  await processes.stop();
});

test("the tab shows the busiest services and routes by name, and makes no revision", async () => {
  const history = await processes.muster(["history", "-o", "json"]);
  await open("groups/default");
  await link(page.getByRole("navigation", { name: "Group" }), "Traffic").click();
  await see(page, "Starting to count");
  await see(page, /The last (1\d|2\d) s\. Counting since \d\d:\d\d:\d\d UTC, on 2 of 2 connected data planes/);
  await see(page, /\d+ requests matched no route/);
  assert.equal(await page.getByText("Not totals").count(), 0);
  const first = (table: string, want: RegExp) =>
    eventually(async () => assert.match(await rows(page, table).first().innerText(), want));
  await first("Traffic of services", /^orders\s.*\s0 %\s+2\d(\.\d)? %/s);
  await first("Traffic of routes", /^list orders in orders\s/);
  await inspect(page, "traffic");
  await page.setViewportSize({ width: 390, height: 800 });
  await eventually(() => inspect(page, "traffic-narrow"));
  await page.setViewportSize({ width: 1440, height: 900 });

  await link(page, "Slowest").click();
  await first("Traffic of routes", /^monthly in reports\s.*\s\d{3} ms/s);
  await link(page, "Most errors").click();
  await first("Traffic of services", /^payments\/v2\s.*\s100 %/s);
  const command = await page.getByRole("figure", { name: "Equivalent command" }).locator("code").innerText();
  assert.match(await processes.shell(command), /^group\/default .*\nservice\/payments\/v2 .* 100\.0% /m);
  await link(rows(page, "Traffic of routes"), "pay").click();
  await page.waitForURL(/\/objects\/route\/[0-9a-f]{40}$/);
  assert.equal(await processes.muster(["history", "-o", "json"]), history);
});

test("a hidden tab stops polling", async () => {
  const hidden = await profile.context.newPage();
  await hidden.clock.install();
  let calls = 0;
  await hidden.route("**/api/v1/groups/default/traffic*", (call) => {
    calls++;
    return call.fulfill({ json: {} });
  });
  const show = (visible: boolean) =>
    hidden.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, !visible);
  await hidden.goto(`http://127.0.0.1:${7443 + offset}/console/groups/default/traffic`);
  await see(hidden, "Starting to count");
  await see(hidden, "Live");
  await show(false);
  await hidden.clock.runFor(10_000);
  const earlier = calls;
  await hidden.clock.runFor(30_000);
  assert.equal(calls, earlier);
  await show(true);
  await eventually(() => assert.ok(calls > earlier));
  await hidden.close();
});

test("a sample and missing counts are not passed off as totals", async () => {
  const at = new Date().toISOString();
  const times = { counting_since: at, since: at, until: at };
  for (const [json, text] of [
    [
      {
        ...times,
        partial: true,
        sample: 5,
        covered_data_planes: 190,
        connected_data_planes: 1000,
        points: [{ at, covered_data_planes: 190 }],
      },
      "Not totals: these are the figures of a sample, one in 5 data planes",
    ],
    [
      { ...times, partial: true, sample: 1, connected_data_planes: 3, points: [{ at, partial: true }] },
      "The traffic is unknown: it is counted on 0 of 3 connected data planes",
    ],
  ] as const) {
    await page.route("**/api/v1/groups/default/traffic*", (call) => call.fulfill({ json }));
    await open("groups/default/traffic");
    await see(page, text);
    await page.unrouteAll();
  }
});
