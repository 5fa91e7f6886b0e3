// The main task of each page, against `muster dev`. The tests share the fixture, and run in order.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { type Fixture, markup, service, startFixture } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Fixture;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;

const open = (path: string, on = page) => on.goto(`${muster.origin}/console/${path}`);
const editor = () => page.getByRole("textbox", { name: "YAML" });
const textOf = async (kind: string, id: string) =>
  (await muster.api("GET", `groups/storefront/resources/${kind}/${id}/text`)).text as string;
const firstCells = (table: string, on = page) => rows(on, table).locator("td:first-child").allInnerTexts();

/** Replaces the editor's text, as a paste does. */
async function type(text: string) {
  await button(page, "Review changes").waitFor(); // it is read-only until the role is known
  await editor().click();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(text);
}

async function asAnother(name: string, run: (page: Page) => Promise<void>) {
  const other = await newProfile(browser);
  const its = await other.context.newPage();
  await open("", its);
  await signIn(its, muster.keys[name] ?? "");
  await run(its);
  await other.context.close();
  assert.deepEqual(other.faults, []);
}

before(async () => {
  muster = await startFixture(processes);
  browser = await launch();
  profile = await newProfile(browser);
  page = await profile.context.newPage();
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("the link of muster dev signs in once, and leaves no key in the browser", async () => {
  await page.goto(muster.link);
  await see(page, "Live");
  assert.equal(page.url(), `${muster.origin}/console/`);
  assert.ok(!JSON.stringify(await profile.context.storageState()).includes(muster.keys.dev ?? ""));
  assert.equal(await page.evaluate("document.cookie"), "");

  await Promise.all([page.waitForEvent("load"), button(page, "Sign out").click()]);
  await page.getByLabel("API key").waitFor();
  await page.goto(muster.link);
  await see(page, "already used");
  await inspect(page, "sign-in");
  await signIn(page, muster.keys.ops ?? "");
});

test("the overview lists the worst groups first, with servers, relays and findings", async () => {
  await open("");
  await see(rows(page, "Groups"), "3 refusing");
  assert.deepEqual(await firstCells("Groups"), ["payments", "partners", "internal", "default", "staging", "storefront"]);
  await see(rows(page, "Groups").last(), "106/106");
  await see(rows(page, "Servers"), "leader");
  await see(rows(page, "Relays"), "ap-south");
  await see(page, /checks? passed/);
  await inspect(page, "overview");

  await button(page, "Switch between light and dark").click();
  await inspect(page, "overview-dark");
  await button(page, "Switch between light and dark").click();

  await page.keyboard.press("/");
  await page.keyboard.type("env=test");
  await eventually(async () => assert.deepEqual(await firstCells("Groups"), ["staging"]));
  assert.match(page.url(), /\?q=env%3Dtest$/);
});

test("a narrow screen gets a menu", async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  await open("");
  await see(rows(page, "Groups"), "3 refusing");
  await inspect(page, "overview-narrow");
  await button(page, "Menu").click();
  await link(page, "Topology").click();
  await see(page, "141 data planes");
  await inspect(page, "topology-narrow");
  await page.setViewportSize({ width: 1360, height: 850 });
});

test("every view fits a narrow screen, in the dark", async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  await page.evaluate(() => localStorage.setItem("muster-console-theme", "dark"));
  const inGroup = ["", "/objects/service/wallets", "/history", "/history/diff", "/history/rollback?to=1", "/settings"];
  for (const [index, path] of [
    ...["data-planes", "access", "audit", "groups/storefront/trace?url=http://shop.example.com/orders/17"],
    ...[...inGroup, "/data-planes/pay-iad-01", "/add-data-plane"].map((view) => `groups/payments${view}`),
  ].entries()) {
    await open(path);
    await page.getByRole("figure").first().waitFor();
    await inspect(page, `narrow-${index}`);
    for (const control of await page.locator(".tabs a, td button").all()) {
      const { x = 0, width = 0 } = (await control.boundingBox()) ?? {};
      assert.ok(x + width <= 390, `${path}: ${await control.innerText()} is out of sight`);
    }
  }
  await page.evaluate(() => localStorage.removeItem("muster-console-theme"));
  await page.setViewportSize({ width: 1360, height: 850 });
});

test("the overview leads to the refusing data planes, and those to who made the change and why", async () => {
  await open("");
  await link(page.getByRole("region", { name: "Data planes synced" }), "3 refusing").click();
  await eventually(async () => assert.equal(await rows(page, "Data planes").count(), 3));
  await link(page.getByRole("alert"), "r2").click();
  await see(page, /by pay-team, .*: Add wallets/);
});

test("objects are found by a part of a path", async () => {
  await open("groups/storefront");
  await see(rows(page, "Objects"), "catalog");
  await inspect(page, "objects");
  await page.getByRole("searchbox").fill("/ord");
  await eventually(async () => assert.deepEqual(await firstCells("Objects"), ["orders"]));
  await open("groups/storefront/objects/credential/mobile-app%2Fios");
  await see(editor(), "***");
  assert.doesNotMatch(await editor().innerText(), /s3cret/);
});

test("an edit is checked while it is typed, and published after its diff", async () => {
  const text = await textOf("route", "catalog");
  await open("groups/storefront/objects/route/catalog");
  await type(text.replace("count: 100", "count: -5"));
  const line = text.split("\n").findIndex((l) => l.includes("count: 100")) + 1;
  await see(page, `Error in line ${line}`);
  await page.locator(".cm-lintRange-error").waitFor();
  await inspect(page, "editor-error");

  // Only the dry run knows the group's other objects.
  await type(text.replace("service_id: shop", "service_id: nope"));
  await page.keyboard.press("ControlOrMeta+Enter");
  await see(page.getByRole("list", { name: "Problems" }), /nope/);

  await type(text.replace("count: 100", "count: 250").replace("/catalog/*", "/catalogue/*"));
  await button(page, "Review changes").click();
  await see(page, "plugins.limit-count.count");
  await see(page, "reaches 106 connected data planes");
  await page.getByLabel("Message").fill("Raise the limit for the sale");
  await inspect(page, "editor");
  assert.equal(await textOf("route", "catalog"), text);

  await muster.apply("storefront", service("images", "10.0.3.9"), "Replace the image host"); // another object is no conflict
  await button(page, "Publish").click();
  await see(page, "Published as r4");
  assert.match(await textOf("route", "catalog"), /count: 250/);
});

test("a concurrent change is not overwritten", async () => {
  const text = await textOf("route", "search");
  const theirs = (uri: string) => ({ routes: [{ id: "search", name: "search", service_id: "shop", uris: [uri] }] });
  await open("groups/storefront/objects/route/search");
  await type(text.replace("/search", "/mine"));
  await button(page, "Review changes").click();
  await button(page, "Publish").waitFor();

  // Their change arrives between the click and the request, so only the server can notice it.
  await page.route(
    "**/commit",
    async (route) => {
      await muster.apply("storefront", theirs("/find"), "Rename the search path");
      await route.continue();
    },
    { times: 1 },
  );
  const refused = page.waitForResponse("**/commit");
  await button(page, "Publish").click();
  assert.equal((await refused).status(), 409);
  await see(page, "ci changed this object in r5");
  assert.match(await textOf("route", "search"), /\/find/);
  assert.match(await editor().innerText(), /\/mine/);
  await inspect(page, "editor-conflict");

  await button(page, "Keep my text and compare it with r5").click();
  await see(page.locator("del"), '"/find"');
  await button(page, "Publish").click();
  await see(page, "Published as r6");

  // A new object does not replace one with its id.
  await open("groups/storefront/new");
  await type(JSON.stringify(theirs("/other")));
  await button(page, "Review changes").click();
  await see(page.getByRole("alert"), "route/search");
  await button(page, "Reset").click();
});

test("any two revisions are compared, and a rollback is previewed", async () => {
  await open("groups/storefront/history");
  await see(rows(page, "Revisions"), "Raise the limit for the sale");
  await inspect(page, "history");
  await page.getByLabel("From").fill("1");
  await page.getByLabel("To", { exact: true }).fill("4");
  await button(page, "Compare").click();
  await see(page, "muster diff r1 r4 -g storefront");
  await see(page, "service/images");
  await see(page, "plugins.limit-count.count");
  await inspect(page, "diff");

  await page.goBack();
  await link(page, "Roll back to r2").click();
  await see(page.locator("del"), "250");
  await muster.apply("storefront", service("late"), "Add a service");
  await button(page, "Roll back").click();
  await see(page, "nothing was published");
  await see(page, "service/late");
  await button(page, "Roll back").click();
  await see(rows(page, "Revisions").first(), "Rollback to r2");
  assert.match(await textOf("route", "catalog"), /count: 100/);
});

test("a request is traced", async () => {
  await open("groups/storefront/trace");
  await page.getByLabel("URL").fill("http://shop.example.com/orders/17");
  await button(page, "Trace").click();
  await see(page, "route/orders");
  await see(page, "10.0.1.12:8080");
  assert.deepEqual(await firstCells("Plugins"), ["request-id", "key-auth", "proxy-rewrite"]);
  await inspect(page, "trace");
  await open("groups/storefront/trace?method=DELETE&url=http://shop.example.com/catalog/1");
  await see(rows(page, "Nearest routes").first(), "methods");
});

test("data planes are filtered, and a refusal leads to its object and revision", async () => {
  await open("data-planes");
  await see(page, "100 of 141");
  await link(page, "Next").click();
  await see(page, "41 of 141");
  await page.getByLabel("Version").selectOption({ label: "simulated/1.37.0 (3)" });
  await eventually(async () => assert.equal(await rows(page, "Data planes").count(), 3));

  await open("groups/payments/data-planes");
  await see(rows(page, "Data planes").first(), "refusing");
  await inspect(page, "data-planes");
  await page.getByLabel("Relay").selectOption({ label: "eu-west (9)" });
  await eventually(async () => assert.equal(await rows(page, "Data planes").count(), 9));

  await open("groups/payments/data-planes?state=nacked");
  const refusing = rows(page, "Data planes").first();
  await see(refusing, "pay-team");
  assert.match((await link(refusing, "service/wallets").getAttribute("href")) ?? "", /payments\/objects\/service\/wallets$/);
  assert.match((await refusing.locator("td").last().getByRole("link", { name: "r2" }).getAttribute("href")) ?? "", /diff\?to=2$/);
  await link(refusing, "pay-iad-01").click();
  await see(page, "muster dp show pay-iad-01 -g payments");
  await see(page, "This data plane");
  await inspect(page, "data-plane");

  await open("groups/default/upstreams");
  await see(page, "No node is reported down");
});

test("the topology has a block for each relay, and shows how a revision spread", async () => {
  await muster.settled("storefront", { synced: 106 });
  await open("topology");
  await see(page, "How r8 of storefront spread");
  await see(page, "106 of 106");
  const block = page.getByRole("region", { name: "Relay us-east" });
  await see(block, "3 refusing");
  await inspect(page, "topology");
  await block.locator(".tiles svg").click({ position: { x: 5, y: 5 } });
  await page.waitForURL("**/groups/payments/data-planes/pay-iad-01");
});

test("a group is created, filled, changed and deleted", async () => {
  await open("");
  await link(page, "New group").click();
  await page.getByLabel("ID", { exact: true }).fill("edge");
  await page.getByLabel("Key prefix").fill("/teams/edge");
  await page.getByLabel("Image tag").fill("v1.40.0");
  await see(page, "muster group create edge --control-plane-key-prefix /teams/edge --image-tag v1.40.0");
  await inspect(page, "new-group");
  await button(page, "Create group").click();
  await see(page, "Nothing here yet");
  await inspect(page, "empty-group");

  await link(page, "New object").click();
  await button(page, "Review changes").click();
  await button(page, "Publish").click();
  await see(page, "Changes from r0 to r1");
  await open("groups/edge/objects/service/example");
  await button(page, "Delete…").click();
  await see(page.locator(".change"), "route/example"); // it goes with its service
  await button(page, "Delete").click();
  await see(page, "Nothing here yet");

  await link(page, "Settings").click();
  await page.getByLabel("Image tag").fill("mine");
  await muster.api("PATCH", "groups/edge", { image_tag: "theirs" });
  await button(page, "Save").click();
  await see(page, "changed after they were read");
  await button(page, "Load their settings").click();
  await page.getByLabel("Labels").fill("team=web");
  await button(page, "Save").click();
  await see(page, "The settings are saved");
  await inspect(page, "settings");
  const { group } = await muster.api("GET", "groups/edge");
  assert.deepEqual([group.image_tag, group.labels, group.control_plane_key_prefix], ["theirs", { team: "web" }, "/teams/edge"]);

  await page.getByLabel("Type the group's ID").fill("edge");
  await button(page, "Delete group").click();
  await page.waitForURL(`${muster.origin}/console/`);
  await assert.rejects(muster.api("GET", "groups/edge"));
});

test("a key is created and revoked, which ends its session and is audited", async () => {
  await open("access");
  await see(rows(page, "API keys"), "pay-team");
  await inspect(page, "access");
  await button(page, "New key").click();
  await page.getByLabel("Name").fill("contractor");
  await page.getByLabel("Group", { exact: true }).selectOption("partners");
  const sent = page.waitForRequest((request) => request.method() === "POST");
  await button(page, "Create key").click();
  const key = await page.getByRole("figure", { name: "New API key" }).locator("code").innerText();
  assert.equal((await sent).postDataJSON().sha256, createHash("sha256").update(key).digest("base64"));
  muster.keys.contractor = key;

  await asAnother("contractor", async (its) => {
    await see(rows(its, "Groups"), "partners");
    await button(rows(page, "API keys").filter({ hasText: "contractor" }), "Revoke").click();
    await see(its, "Your session has ended");
    await signIn(its, muster.keys.support ?? "");
    assert.doesNotMatch(await its.content(), /partners/);
  });

  await open("audit?author=ops");
  await see(rows(page, "Audit records"), "revoke-api-key");
  await inspect(page, "audit");
  await page.getByLabel("Action").selectOption({ label: "rollback" });
  await eventually(async () => assert.doesNotMatch(await page.getByRole("table").innerText(), /api-key|commit/));
});

test("a tenant sees only its group, and a viewer cannot edit", async () => {
  await asAnother("support", async (its) => {
    for (const [path, loaded] of [
      ["", /checks? passed/],
      ["data-planes", "100 of 106"],
      ["topology", "106 data planes"],
      ["access", "Only an admin"],
      ["audit", "rollback"],
    ] as const) {
      await open(path, its);
      await see(its.locator("main"), loaded);
      await its.getByText("Loading…").first().waitFor({ state: "hidden" });
      assert.doesNotMatch(await its.content(), /payments|pay-|partners|wallets|New group/, path);
    }
    await open("groups/payments", its);
    await see(its, "There is no such group");
    await open("groups/storefront/objects/route/orders", its);
    await see(its, "Your role does not allow changes");
    assert.equal(await button(its, "Review changes").count(), 0);
  });
});

test("markup in names, labels, messages and refusals stays text", async () => {
  await muster.api("POST", "groups", { id: "odd", name: markup, description: markup, labels: { note: markup } });
  await muster.apply("odd", service("plain"), "Start");
  muster.simulate(0, "odd", muster.xds, markup, 1); // it is turned away for its id
  muster.simulate(0, "odd", muster.xds, "odd", 1, { Version: markup, Refuse: "vouchers", Reason: markup });
  await muster.settled("odd", { synced: 1 });
  const named = {
    ...service("vouchers").services[0],
    name: markup,
    description: markup,
    routes: [{ name: markup, uris: ["/a"] }],
  };
  await muster.apply("odd", { services: [named] }, markup);
  await muster.settled("odd", { nacked: 1 });

  for (const [path, where] of [
    ["", ".banner"],
    ["groups/odd", "table"],
    ["groups/odd/objects/service/vouchers", ".editor"],
    ["groups/odd/history", "table"],
    ["groups/odd/history/diff?to=2", ".change"],
    ["groups/odd/data-planes", "table"],
    ["groups/odd/data-planes", ".banner.warn"],
    ["groups/odd/data-planes/odd-01", ".facts"],
  ] as const) {
    await open(path);
    await see(page.locator(where), "<img src=x onerror=alert(1)>");
    assert.equal(await page.locator("#injected, img[src=x]").count(), 0, path);
  }
  await open(`audit?author=${encodeURIComponent("a'; b")}`);
  await see(page, "muster audit --author 'a'\\''; b'");
});

test("ten tabs share one watch, and another takes it over", async () => {
  const { context, faults } = await newProfile(browser, { storageState: await profile.context.storageState() });
  const watching = new Map<unknown, Page>();
  context.on("request", (request) => request.url().endsWith("/watch") && watching.set(request, request.frame().page()));
  context.on("requestfinished", (request) => watching.delete(request));
  context.on("requestfailed", (request) => watching.delete(request));
  const tabs: Page[] = [];
  for (let i = 0; i < 10; i++) {
    const tab = await context.newPage();
    await open("groups/staging/history", tab);
    await see(tab, "No revisions"); // with six streams, the seventh tab would not load
    tabs.push(tab);
  }
  const allSee = async (message: string) => {
    const { revision } = await muster.apply("staging", service(message), message);
    for (const tab of tabs) await see(tab.locator(".header"), `r${revision}`);
  };
  const watchers = () => [...watching.values()].filter((tab) => !tab.isClosed());

  await allSee("first");
  await eventually(() => assert.equal(watchers().length, 1));
  await tabs.splice(tabs.indexOf(watchers()[0] as Page), 1)[0]?.close();
  await allSee("second");
  await eventually(() => assert.equal(watchers().length, 1));
  await context.close();
  assert.deepEqual(faults, []);
});

test("a query to a registry stands for the nodes, and its failure comes with advice", async () => {
  const upstream = { discovery_type: "nacos", service_name: "orders", discovery_args: { group_name: "shop" } };
  await muster.api("POST", "groups", { id: "registries" });
  await muster.apply("registries", { services: [{ id: "orders", name: "orders", upstream }] }, "Follow Nacos");
  await open("groups/registries");
  await see(rows(page, "Objects"), "nacos:/shop/orders");
  await open("groups/registries/objects/service/orders");
  await see(page, "nacos:/shop/orders");
  await see(editor(), "group_name: shop");

  await page.route("**/groups/payments/data-planes/pay-iad-01", async (route) => {
    if (route.request().isNavigationRequest()) return route.continue();
    const json = await (await route.fetch()).json();
    json.data_plane.failing_dependencies = [
      { kind: "registry", address: "http://consul:8500", cause: "connection refused" },
      { kind: "discovery", address: "consul:orders", cause: "lists no instance" },
      { kind: "log", address: "stdout", cause: "broken pipe", dropped_lines: "12" },
    ];
    await route.fulfill({ json });
  });
  await open("groups/payments/data-planes/pay-iad-01");
  await see(page, /http:\/\/consul:8500 is failing: connection refused.*--registries-file/);
  await see(page, /consul:orders: lists no instance.*service_name/);
  await see(page, /log lines to stdout: broken pipe\. Dropped lines: 12/);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
