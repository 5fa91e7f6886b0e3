// What surrounds the views, and what all of them have in common.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see } from "./browser";
import { type Fixture, service, startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Fixture;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;

const open = (path: string) => page.goto(`${muster.origin}/console/${path}`);
const crumbs = () => page.getByRole("navigation", { name: "Breadcrumb" }).getByRole("listitem").allTextContents();
const repository = (file: string) => readFileSync(new URL(`../../../../../${file}`, import.meta.url), "utf8");
const loaded = async () => {
  await see(page, "Live");
  await page.getByText("Loading…").first().waitFor({ state: "hidden" });
};

/** A group with a long name, and objects without ids. */
const shop = "storefront-of-the-european-web-shop";
const named = (name: string, port = 80) => ({
  services: [{ name, upstream: { nodes: [{ host: "10.0.0.1", port }] }, routes: [{ name: `list-${name}`, uris: [`/${name}`] }] }],
});

before(async () => {
  [muster, browser] = await Promise.all([startDev(processes), launch()]);
  await muster.api("POST", "groups", { id: shop, description: "Public traffic" });
  await muster.apply(shop, named("orders"), "Add the orders API for the mobile applications", "dev");
  const [{ key }] = (await muster.api("GET", `groups/${shop}/diff?from=0&to=1`)).changes;
  muster.simulate(0, shop, muster.xds, "envoy-in-frankfurt-rack-seventeen", 2, {
    Refuse: key.id,
    Reason: `cluster service/${key.id}: unsupported TLS cipher suite`,
  });
  await muster.settled(shop, { nacked: 2 });
  for (const name of ["pipeline-of-the-checkout-team", "support"])
    await processes.muster(["api-key", "create", name, "--role=editor", "-g", shop, "--expires=30d"]);
  profile = await newProfile(browser, { viewport: { width: 1440, height: 850 }, timezoneId: "Asia/Kolkata" });
  page = await profile.context.newPage();
  await page.goto(muster.link);
  await see(page, "Live");
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  await processes.stop();
});

const views = ["", "new-group", "new-tenant", "data-planes", "topology", "access", "audit"].concat(
  ["new", "add/service", "plugins", "history", "history/diff?to=1", "rollout", "data-planes", "add-data-plane", "settings"].map(
    (view) => `groups/${shop}/${view}`,
  ),
);

async function planePath() {
  const { data_planes } = await muster.api("GET", `groups/${shop}/data-planes`);
  return `groups/${shop}/data-planes/${data_planes[0].id}`;
}

test("breadcrumbs, the title and the navigation say where a view is", async () => {
  const path = await planePath();
  const cases: Record<string, string[]> = {
    audit: ["Audit"],
    "new-group": ["Overview", "New group"],
    [`groups/${shop}`]: ["Groups", shop, "Objects"],
    [`groups/${shop}/history/diff?to=1`]: ["Groups", shop, "History", "r1"],
    [`groups/${shop}/add-data-plane`]: ["Groups", shop, "Data planes", "Add a data plane"],
    [`groups/${shop}/objects/route/${"0".repeat(40)}`]: ["Groups", shop, "Objects", "Routes"],
    [path]: ["Groups", shop, "Data planes", path.replace(/.*\//, "")],
  };
  for (const [view, want] of Object.entries(cases)) {
    await open(view);
    await eventually(async () => assert.deepEqual(await crumbs(), want));
    await eventually(async () => assert.equal((await page.title()).split(" · ")[0], want.at(-1)));
  }
  assert.deepEqual(await page.getByRole("navigation", { name: "Main" }).locator("[aria-current]").allTextContents(), [shop]);
  await inspect(page, "breadcrumbs");
  await link(page.getByRole("navigation", { name: "Breadcrumb" }), "Data planes").click();
  await eventually(async () => assert.equal(await page.title(), `Data planes · ${shop} · muster`));
});

test("each view links to a page of the manual that exists", async () => {
  const base = `https://${repository("go.mod").match(/^module (.*)/)?.[1]}/blob/main/`;
  const { plugins } = await muster.api("GET", `groups/${shop}/schema`);
  const targets = plugins.map(({ name }: { name: string }) => `${base}docs/reference/plugins.md#${name}`);
  for (const view of [
    ...views,
    ...["objects", "objects/ssl/a", "revoke", "promote", "drift", "upstreams", "trace"].map((view) => `groups/${shop}/${view}`),
  ]) {
    await open(view);
    targets.push(await link(page, "Manual").getAttribute("href"));
  }
  for (const target of targets) {
    assert.ok(target.startsWith(base) && !target.endsWith("README.md"), target);
    const [file, anchor] = target.slice(base.length).split("#");
    const anchors = [...repository(file).matchAll(/^#+ (.*)$/gm)].map((match) => match[1]?.toLowerCase().replaceAll(" ", "-"));
    assert.ok(!anchor || anchors.includes(anchor), target);
  }
});

test("no source names the console's path, which a proxy may change", () => {
  const source = new URL("../src/", import.meta.url);
  const files = readdirSync(source, { recursive: true, encoding: "utf8" }).filter((file) => /\.tsx?$/.test(file));
  const naming = files.filter((file) => /["`]\/console\//.test(readFileSync(new URL(file, source), "utf8")));
  assert.deepEqual(naming, ["api/http.ts"]);
});

test("absolute times have their zone", async () => {
  await open("audit?action=commit");
  const time = rows(page, "Audit records").locator("time").first();
  const local = new Date(Date.parse((await time.getAttribute("datetime")) ?? "") + 5.5 * 3_600_000);
  assert.equal(await time.innerText(), `${local.toISOString().slice(0, 19).replace("T", " ")} UTC+5:30`);
  await open(`groups/${shop}/history`);
  assert.match((await rows(page, "Revisions").locator("time").first().getAttribute("title")) ?? "", / UTC\+5:30$/);
});

test("the overview says what expires, which group loads the server, and how backups and secrets are", async () => {
  await open("");
  await see(rows(page, "Expires next"), "pipeline-of-the-checkout-team");
  await see(rows(page, "Expires next"), "support");
  await see(rows(page, "Load by group").filter({ hasText: shop }), /KiB of/);
  const { findings } = await muster.api("GET", "doctor");
  for (const check of ["backups", "secrets"])
    await see(page.locator(".safeguards"), findings.find((finding: { check: string }) => finding.check === check).message);
  await inspect(page, "on-call");
});

test("no view shows a derived id", async () => {
  for (const view of [...views, await planePath()]) {
    await open(view);
    await loaded();
    await eventually(async () => assert.doesNotMatch(await page.locator("body").innerText(), /[0-9a-f]{40}|[0-9a-f]{8}…/, view));
  }
  await see(page, "cluster service/orders: unsupported");

  // The route's service is neither among the changes, nor exists any more.
  await muster.api("POST", "groups", { id: "past" });
  await muster.apply("past", named("carts"), "Add", "dev");
  const [made, route] = (await muster.api("GET", "groups/past/diff?from=0&to=1")).changes;
  for (const { key } of [route, made]) await muster.api("POST", "groups/past/commit", { changes: [{ delete: key }] });
  await open("groups/past/history/diff?to=2");
  await see(page, "route/list-carts");
  await see(page, /service_id: "?carts/);
});

test("nothing is cut off in a narrow window", async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  for (const view of [...views, await planePath()]) {
    await open(view);
    await loaded();
    if (!view) await see(page, "Expires next");
    await inspect(page, `narrow-${view.replace(`groups/${shop}`, "group").replace(/\W/g, "-")}`);
    const cut = await page
      .locator(".table, tbody td, .crumbs, .tabs")
      .evaluateAll((all) => all.filter((e) => e.scrollWidth > e.clientWidth + 1).map((e) => e.textContent));
    assert.deepEqual(cut, [], view);
  }
  await page.setViewportSize({ width: 1440, height: 850 });
});

test("a rollback is not offered to a revision of a rollout that did not finish", async () => {
  await muster.api("POST", "groups", { id: "staged" });
  await muster.apply("staged", service("a"), "Start", "dev");
  muster.simulate(0, "staged", muster.xds, "s", 2);
  await muster.settled("staged", { synced: 2 });
  const file = JSON.stringify(named("staged-api"));
  await processes.muster(["apply", "-g", "staged", "-f", "-", "--rollout=50%:approve,100%"], file);
  await open("groups/staged/rollout");
  await see(page, "service/staged-api, route/list-staged-api");
  await button(page, "Abort").click();
  await see(page, "aborted");
  await muster.apply("staged", service("b"), "Go on", "dev");

  await open("groups/staged/history");
  await link(page, "Roll back to r1").waitFor();
  await see(page, "r2 cannot be restored");
  assert.equal(await link(page, "Roll back to r2").count(), 0);
  await inspect(page, "history-with-rollout");
  await open("groups/staged/history/diff?from=2&to=3");
  await see(page, "r2 cannot be restored");
});

test("a list's pages count their rows, and lead back after a reload", async () => {
  await muster.api("POST", "groups", { id: "paged" });
  muster.simulate(0, "paged", muster.xds, "p", 201);
  await muster.settled("paged", { synced: 201 });
  await open("groups/paged/data-planes");
  for (const range of ["1–100 of 201", "101–200 of 201"]) {
    await see(page, range);
    await link(page, "Next").click();
  }
  await see(page, "201–201 of 201");
  await page.reload();
  await link(page, "Previous").click();
  await see(page, "101–200 of 201");
  await link(page, "Previous").click();
  await see(page, /^1–100 of 201/);
  assert.ok(await button(page, "Previous").isDisabled());
});

test("a new data plane is proposed the servers' addresses, not that of the console", async () => {
  const cases: [xds: object, want: string][] = [
    [{ address: "0.0.0.0:7943", cluster_addresses: ["a.internal:7943", "b.internal:443"] }, "a.internal:7943,b.internal:443"],
    [{ address: "10.0.0.1:7943" }, "10.0.0.1:7943"],
    [{ address: "127.0.0.2:7943", cluster_addresses: ["127.0.0.2:7943"] }, "127.0.0.2:7943"],
    [{ address: "[::]:7943" }, "127.0.0.1:7943"],
  ];
  for (const [xds, want] of cases) {
    await page.route("**/api/v1/server", (route) => route.fulfill({ json: { xds: { ...xds, tls: true } } }), { times: 1 });
    await open(`groups/${shop}/add-data-plane`);
    assert.equal(await page.getByLabel("Server addresses").inputValue(), want);
  }
});

test("the switcher finds one of 1,000 groups from the keyboard, and keeps the tab", async () => {
  for (let n = 0; n < 1000; n += 50)
    await Promise.all(Array.from({ length: 50 }, (_, i) => muster.api("POST", "groups", { id: `team-${n + i}` })));
  await open(`groups/${shop}/history/diff?to=1`);
  await button(page, "Switch group").press("Enter");
  await see(page, /50 of 1,00\d groups/);
  await inspect(page, "switcher");
  await page.keyboard.type("team-99");
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await page.waitForURL("**/groups/team-990/history");
  await button(page, "Switch group").press("Enter");
  await page.keyboard.type("public traffic\n");
  await page.waitForURL(`**/groups/${shop}/history`);

  await link(page, "Groups").click();
  await link(page, "Next").click();
  await see(page, /26–50 of 1,00\d/);
  await link(page, "Previous").click();
  await see(page, /^1–25 of/);
});
