// Labels, the search across groups, and owned objects, in three groups with one policy.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { service, startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
const tenants = ["tenant-1", "tenant-2", "tenant-10"];
let browser: Browser;
let muster: Awaited<ReturnType<typeof startDev>>;
const faults: string[][] = [];

async function openAs(key: string | undefined, path: string) {
  const profile = await newProfile(browser, { viewport: { width: 1440, height: 900 } });
  faults.push(profile.faults);
  const page = await profile.context.newPage();
  await page.goto(`${muster.origin}/console/${path}`);
  await signIn(page, key?.trim() ?? "");
  return page;
}

before(async () => {
  muster = await startDev(processes);
  const ban = JSON.stringify({ global_rules: { "ip-restriction": { blacklist: ["192.0.2.66"] } } });
  for (const group of tenants) {
    await processes.muster(["group", "create", group, "--label=env=tenant"]);
    await processes.muster(["apply", "-", "-g", group, "--owner=platform"], ban);
  }
  const services = Array.from({ length: 11 }, (_, i) => service(`shop-${i}`).services).flat();
  await processes.muster(["apply", "-", "-g", "tenant-2"], JSON.stringify({ services }));
  muster.keys.tenant = await processes.muster(["api-key", "create", "tenant", "--role=editor", "--group=tenant-1"]);
  browser = await launch();
});

afterEach(() => assert.deepEqual(faults.splice(0).flat(), []));

after(async () => {
  await browser?.close();
  await processes.stop();
});

const found = "Objects in all groups";

test("the overview has labels, and the search finds an object in every group", async () => {
  const page = await openAs(muster.keys.dev, "");
  await see(rows(page, "Groups").filter({ hasText: "tenant-10" }), "env=tenant");
  await link(page, "Search").click();
  await page.getByRole("searchbox").fill("ip-restriction");
  await eventually(async () => assert.deepEqual(await rows(page, found).locator("td:first-child").allInnerTexts(), tenants));
  await see(rows(page, found).locator("td:nth-child(4)"), "platform");
  await inspect(page, "search");
  await page.getByRole("searchbox").fill("shop");
  await see(page, "These groups have more than 10 matches: tenant-2.");
  await page.getByRole("searchbox").fill("no-such-object");
  await see(page, "No object matches");
});

test("a tenant sees the owner of an object that it cannot change", async () => {
  const page = await openAs(muster.keys.tenant, "search?q=ip-restriction");
  await see(rows(page, found), "tenant-1");
  assert.equal(await rows(page, found).count(), 1);
  await link(page, "tenant-1").click();
  await see(page, "owner: platform");
  await link(page, "platform.ip-restriction").click();
  await see(page, "Read-only. It belongs to the owner platform");
  assert.equal(await button(page, "Delete…").count(), 0);
  await inspect(page, "owned");
});

test("an editor of all groups changes an owned object in its owner's name", async () => {
  const page = await openAs(muster.keys.dev, "groups/tenant-10/objects/global_rule/platform.ip-restriction");
  await button(page, "Delete…").click();
  await button(page, "Delete").click();
  await eventually(async () => assert.ok(!(await muster.api("GET", "groups/tenant-10/resources?all_owners=true")).resources));
});
