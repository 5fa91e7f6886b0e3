// Publishing a service to another group, and comparing groups.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { markup, startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Awaited<ReturnType<typeof startDev>>;
const faults: string[][] = [];
/** The bodies of the API's responses to the browser. Every stored secret has this word. */
const responses: Promise<string>[] = [];
const secret = "hidden";

async function openAs(key: string, path: string, options?: BrowserContextOptions) {
  const profile = await newProfile(browser, options);
  faults.push(profile.faults);
  const page = await profile.context.newPage();
  page.on("requestfinished", (request) => {
    if (request.url().includes("/api/"))
      responses.push(
        request
          .response()
          .then((response) => response?.text() ?? "")
          .catch(() => ""),
      );
  });
  await page.goto(`${muster.origin}/console/${path}`);
  await signIn(page, muster.keys[key]?.trim() ?? "");
  return page;
}

const shop = (group: string, count: number, more = {}) => ({
  services: [
    {
      id: "shop",
      name: "shop",
      hosts: [`shop.${group}.example.com`],
      upstream: { nodes: [{ host: `shop.${group}.internal`, port: 8080 }] },
      plugins: { "limit-count": { count, time_window: 60 }, csrf: { key: `${secret}-in-${group}` } },
      routes: [{ id: "orders", name: "orders", uris: ["/orders/*"], ...more }],
    },
  ],
});

const apply = (group: string, file: object, ...flags: string[]) =>
  processes.muster(["apply", "-", "-g", group, "--rollout=none", ...flags], JSON.stringify(file));
const dump = (group: string) => processes.muster(["dump", "-g", group, "--reveal-secrets"]);
const field = (page: Page, label: string) => page.getByLabel(label, { exact: true });
const promotion = (id: string, to = "") => `groups/staging/promote?kind=service&id=${id}&to=${to}`;
const options = (page: Page) => field(page, "Target group").locator("option").allInnerTexts();

before(async () => {
  muster = await startDev(processes);
  for (const id of ["staging", "production", "eu", "us", "fresh"])
    await muster.api("POST", "groups", { id, labels: { env: id === "staging" ? "test" : "prod" } });
  await apply("staging", shop("staging", 50));
  await apply("staging", {
    consumers: [{ username: "tester", credentials: [{ name: "key", type: "key-auth", config: { key: `${secret}-key` } }] }],
  });
  await apply("production", shop("production", 100, { plugins: { "key-auth": {} } }));
  await apply("eu", shop("eu", 50));
  await apply("us", shop("us", 100));
  await processes.muster(["group", "update", "production", "--rollout=100%:approve"]);
  const keys = {
    tenant: ["editor", "-g", "staging", "-g", "eu"],
    alone: ["editor", "-g", "eu"],
    viewer: ["viewer", "--all-groups"],
  };
  for (const [name, role] of Object.entries(keys))
    muster.keys[name] = await processes.muster(["api-key", "create", name, "--role", ...role]);
  browser = await launch();
});

afterEach(async () => {
  const bodies = await Promise.all(responses.splice(0));
  for (const context of browser.contexts()) await context.close();
  assert.deepEqual(faults.splice(0).flat(), []);
  assert.ok(bodies.some(Boolean));
  assert.deepEqual(
    bodies.filter((body) => body.includes(`${secret}-`)),
    [],
  );
});

after(async () => {
  await browser?.close();
  await processes.stop();
});

test("the groups are compared, from the search and from an object", async () => {
  const page = await openAs("dev", "search?q=shop");
  await link(
    rows(page, "Objects in all groups").filter({ hasText: "staging" }).filter({ hasText: "service/shop" }),
    "Compare groups",
  ).click();
  const cells = async () =>
    (await rows(page, "Variants").allInnerTexts()).map((row) =>
      row
        .replace(/env=\w+|Publish to .*/gs, "")
        .trim()
        .replace(/\s+/g, " "),
    );
  const all = [
    "default absent",
    "eu A r1 stored",
    "fresh absent",
    "production B r1 stored",
    "staging A r1 stored",
    "us B r1 stored",
  ];
  await eventually(async () => assert.deepEqual(await cells(), all));
  await see(page.locator("del"), "count: 50");
  await see(page.locator("ins"), "count: 100");
  await see(page, "muster get -A service/shop");
  await inspect(page, "drift");
  await page.getByLabel("To (+)").selectOption("eu");
  await see(page.locator("ins"), "shop.eu.example.com");
  assert.equal(await page.locator("ins", { hasText: "count" }).count(), 0);
  await page.getByRole("link", { name: "absent 2" }).click();
  await eventually(async () => assert.equal((await cells()).length, 2));
  await link(page, "Publish to fresh…").click();
  await field(page, "Hosts").waitFor();

  await muster.api("POST", "groups", { id: "odd", name: markup });
  const narrow = await openAs("dev", "groups/us/objects/service/shop", {
    viewport: { width: 390, height: 800 },
    colorScheme: "dark",
  });
  await link(narrow, "Publish to…").waitFor();
  await inspect(narrow, "promote-object-narrow", false);
  await link(narrow, "Compare groups").click();
  await see(narrow.locator("del"), "count: 100");
  await see(rows(narrow, "Variants"), markup);
  await inspect(narrow, "drift-narrow-dark");
});

test("people are offered only the groups that they can write", async () => {
  const tenant = await openAs("tenant", "groups/staging/objects/service/shop");
  await link(tenant, "Publish to…").click();
  await eventually(async () => assert.deepEqual(await options(tenant), ["Choose a group", "eu"]));

  const viewer = await openAs("viewer", "groups/staging/objects/service/shop");
  const asked = viewer.waitForResponse(/promotion-targets/);
  await viewer.reload();
  await asked;
  await link(viewer, "Compare groups").click();
  await see(viewer.locator("ins"), "count: 100");
  assert.equal(await viewer.getByText(/^Publish to/).count(), 0);
  await viewer.goto(`${muster.origin}/console/${promotion("shop", "eu")}`);
  await see(viewer, "You cannot publish service/shop to another group");

  const alone = await openAs("alone", "groups/eu/drift?kind=service&id=shop");
  await see(rows(alone, "Variants"), "eu");
  assert.equal(await rows(alone, "Variants").count(), 1);
});

test("a new service gets the target's hosts, nodes and secret, by keyboard", async () => {
  const page = await openAs("dev", promotion("shop"));
  await field(page, "Target group").focus();
  await page.keyboard.type("fresh");
  await field(page, "Hosts").waitFor();
  for (const text of ["shop.example.com", "10.0.0.1:8080/path", "typed-csrf-key"]) {
    await page.keyboard.press("Tab");
    await page.keyboard.type(text);
  }
  await page.keyboard.press("Enter");
  await see(page.locator(".field-error"), "is not a node");
  await page.keyboard.press("Control+a");
  await page.keyboard.type("10.0.0.1:8080, 10.0.0.2:8080");
  await page.keyboard.press("Enter");
  await see(page, "None: all data planes change at once");
  await see(page, "Consumers, credentials and certificates.");
  await see(page, "consumer/tester is only in staging");
  await see(page, "muster promote --from staging --to fresh --only service/shop -f FILE");
  await inspect(page, "promote-new");
  assert.ok(
    !(
      await page.evaluate(() =>
        JSON.stringify([location.href, history.state, localStorage, sessionStorage, document.body.textContent]),
      )
    ).includes("typed-csrf-key"),
  );
  await field(page, "Message").focus();
  await page.keyboard.type("First release");
  await page.keyboard.press("Enter");
  await page.waitForURL(/groups\/fresh\/objects\/service\/shop$/);
  const stored = await dump("fresh");
  for (const text of ["shop.example.com", "10.0.0.2", "typed-csrf-key", "/orders/*"]) assert.ok(stored.includes(text), text);
  assert.doesNotMatch(stored, /staging|tester/);
  assert.match(await processes.muster(["history", "-g", "fresh"]), /promoted from staging r2: First release/);
});

test("named and shared upstreams and routes are asked for, with markup in names and fields", async () => {
  const nodes = [{ host: "pay.staging.internal", port: 80 }];
  await apply("staging", {
    upstreams: [{ id: "pool", type: "least_conn", nodes }],
    services: [
      {
        id: "pay",
        name: markup,
        upstream_id: "pool",
        upstreams: [{ id: "blue", name: markup, nodes }],
        routes: [
          {
            id: "refund",
            name: markup,
            uris: ["/refund"],
            hosts: ["refund.staging.example.com"],
            upstream: { nodes },
            plugins: { "forward-auth": { uri: "http://auth.staging.internal/check" } },
          },
        ],
      },
    ],
  });
  const page = await openAs("dev", promotion("pay", "odd"), { viewport: { width: 390, height: 800 }, colorScheme: "dark" });
  const answers = {
    "Hosts of route/refund": "refund.example.com",
    "Nodes of route/refund": "10.0.1.1:80",
    "plugins.forward-auth.uri of route/refund": "http://10.0.1.2/check",
    [`Nodes of upstream ${markup}`]: "10.0.1.3:80",
    "Nodes of upstream/pool": "https://10.0.1.4:443",
  };
  for (const [label, text] of Object.entries(answers)) await field(page, label).fill(text);
  for (const [label, text] of Object.entries(answers)) {
    await field(page, label).fill(markup);
    await button(page, "Review changes").click();
    await page.locator("[aria-invalid=true]").and(field(page, label)).waitFor();
    await field(page, label).fill(text);
  }
  await button(page, "Review changes").click();
  await field(page, "Message").fill(markup);
  await inspect(page, "promote-narrow-dark");
  await button(page, "Publish").click();
  await page.waitForURL(/groups\/odd\/objects\/service\/pay$/);
  assert.equal(await page.locator("#injected").count(), 0);
  const stored = await dump("odd");
  for (const text of ["refund.example.com", "10.0.1.1", "10.0.1.2", "10.0.1.3", "10.0.1.4", "least_conn", "https"])
    assert.ok(stored.includes(text), text);
  assert.doesNotMatch(stored, /staging/);
});

test("a value that the form cannot ask for leads to the command", async () => {
  const upstream = { nodes: [{ host: "canary.staging.internal", port: 80 }] };
  const plugins = { "traffic-split": { rules: [{ weighted_upstreams: [{ weight: 1, upstream }] }] } };
  await apply("staging", { services: [{ id: "split", name: "split", upstream, plugins }] });
  const page = await openAs("dev", promotion("split", "eu"));
  await see(page, "service/split: plugins.traffic-split.rules[0].weighted_upstreams[0].upstream.nodes is never copied");
  await see(page, "write it in a file for the command below");
  await see(page, "--only service/split -f FILE");
});

test("what was reviewed is published, or it is reviewed again", async () => {
  await apply("staging", shop("staging", 60));
  const page = await openAs("tenant", promotion("shop", "eu"));
  await button(page, "Review changes").click();
  await see(page.locator("ins"), "60");
  await apply("eu", shop("moved", 55));
  await button(page, "Publish").click();
  await see(page, "Somebody changed the group after your review");
  await see(page.locator("del"), "55");
  await apply("staging", shop("staging", 70));
  await button(page, "Publish").click();
  await page.waitForURL(/groups\/eu\/objects\/service\/shop$/);
  const stored = await dump("eu");
  for (const text of ["count: 60", "shop.moved.internal", `${secret}-in-moved`]) assert.ok(stored.includes(text), text);
});

test("an owned service is published in its owner's name", async () => {
  const owned = (group: string, desc: string) => ({
    services: [{ id: "owned", name: "owned", description: desc, upstream: { nodes: [{ host: `${group}.internal`, port: 80 }] } }],
  });
  await apply("staging", owned("staging", "new"), "--owner=platform");
  await apply("eu", owned("eu", "old"), "--owner=platform");
  await see(await openAs("tenant", promotion("owned", "eu")), "You cannot publish service/owned");
  const page = await openAs("dev", promotion("owned", "eu"));
  await see(page, "--only service/owned --owner platform");
  await button(page, "Review changes").click();
  await button(page, "Publish").click();
  await see(page, "owner: platform");
  assert.equal((await muster.api("GET", "groups/eu/resources/service/owned")).resource.resource.service.desc, "new");
});

test("the target's plan starts a rollout, and a group in a rollout is no source", async () => {
  muster.simulate(0, "production", muster.xds, "fra", 4);
  await muster.settled("production", { synced: 4 });
  const page = await openAs("dev", promotion("shop", "production"));
  await button(page, "Review changes").click();
  await see(page.locator(".facts"), "100%:approve");
  await see(page, "is no longer restricted by key-auth");
  assert.equal(await page.getByText("Emergency fix").count(), 0);
  await inspect(page, "promote");
  await button(page, "Publish").click();
  await page.waitForURL(/groups\/production\/rollout/);
  await page.goto(`${muster.origin}/console/groups/production/drift?kind=service&id=shop`);
  await see(rows(page, "Variants").filter({ hasText: "production" }), "staged");
  await link(page, "Publish to us…").click();
  await see(page, "is in rollout 2, which may still be reverted");
});

test("many groups are compared in pages", async () => {
  for (let i = 100; i < 200; i++) await muster.api("POST", "groups", { id: `tenant-${i}` });
  const page = await openAs("dev", "groups/staging/drift?kind=service&id=shop");
  await see(page, "1–100 of 107");
  await link(page, "Next").click();
  await see(rows(page, "Variants").last(), "stored");
  assert.equal(await rows(page, "Variants").count(), 7);
});
