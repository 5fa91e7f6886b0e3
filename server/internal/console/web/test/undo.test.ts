// Undoing one revision, and rollbacks beside owned objects.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { type Fixture, markup, startDev } from "./fixture";
import { Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Fixture;
const profiles: Awaited<ReturnType<typeof newProfile>>[] = [];

async function openAs(key: string | undefined, path: string, options?: BrowserContextOptions) {
  const profile = await newProfile(browser, options);
  profiles.push(profile);
  const page = await profile.context.newPage();
  await page.goto(`${muster.origin}/console/groups/${path}`);
  await signIn(page, key ?? "");
  return page;
}

const route = (id: string, uri: string) => ({ routes: [{ id, uri, upstream: { nodes: { "10.0.0.1:80": 1 } } }] });
const apply = (group: string, file: object, ...flags: string[]) =>
  processes.muster(["apply", "-", "-g", group, ...flags], JSON.stringify(file));
const uriOf = async (group: string, id: string) =>
  (await muster.api("GET", `groups/${group}/resources/route/${id}`)).resource.resource.route.uris[0];
const keyFor = (name: string, ...flags: string[]) => processes.muster(["api-key", "create", name, ...flags]);
const shownCommand = (page: Page) => page.getByRole("figure", { name: "Equivalent command" }).locator("code").innerText();

/** Creates a group in which r1 adds the route app of the owner shop, and r2 breaks it. */
async function released(id: string, message = "Release 2.4") {
  await muster.api("POST", "groups", { id });
  await apply(id, route("app", "/good"), "--owner=shop", "-m", "Release 2.3");
  await apply(id, route("app", "/bad"), "--owner=shop", "-m", message);
}

/** Returns the revisions that the history offers to undo. */
async function offered(page: Page) {
  await rows(page, "Revisions").first().waitFor();
  return Promise.all((await page.getByRole("link", { name: /^Undo/ }).all()).map((undo) => undo.getAttribute("aria-label")));
}

before(async () => {
  [muster, browser] = await Promise.all([startDev(processes), launch()]);
});
afterEach(async () => {
  const used = profiles.splice(0);
  await Promise.all(used.map(({ context }) => context.close()));
  assert.deepEqual(
    used.flatMap(({ faults }) => faults),
    [],
  );
});
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("an owner's release is undone by keyboard, and later changes and credentials stay", async () => {
  await released("shop");
  const credentials = [{ id: "k", name: "k", type: "key-auth", config: { key: "a-secret-key" } }];
  await apply(
    "shop",
    { ...route("app", "/worse"), consumers: [{ username: "ann", credentials }] },
    "--owner=shop",
    "-m",
    "Release 2.5",
  );
  await apply("shop", route("other", "/other"), "-m", "Add another route");
  const page = await openAs(muster.keys.dev, "shop/history");
  assert.deepEqual(await offered(page), ["Undo r4", "Undo r3", "Undo r2", "Undo r1"]);
  await see(rows(page, "Revisions").nth(1), "shop");
  await inspect(page, "history-owners");
  await link(page, "Undo r3").press("Enter");
  await see(page.locator("del"), "/worse");
  await see(page, "consumer/ann");
  assert.ok(page.url().endsWith("/groups/shop/history/undo?revision=3"));
  assert.doesNotMatch(await page.content(), /a-secret-key/);
  await inspect(page, "undo");
  await apply("shop", route("other", "/busy"));
  await page.getByLabel("Message").fill("It broke checkout");
  await page.keyboard.press("Enter");
  await see(rows(page, "Revisions").first(), "It broke checkout");
  assert.deepEqual([await uriOf("shop", "app"), await uriOf("shop", "other")], ["/bad", "/busy"]);
  await muster.api("GET", "groups/shop/resources/consumer/ann");

  await link(page, "Undo r3").click();
  await see(page, "This revision is already undone");
  assert.equal(await button(page, "Undo").count(), 0);

  await page.goto(`${muster.origin}/console/groups/shop/history/diff?to=2`);
  await link(page, "Undo r2").click();
  await button(page, "Undo").waitFor();
  assert.equal(await shownCommand(page), "muster revert r2 -g shop --owner shop");
  await processes.shell(`${await shownCommand(page)} --yes`);
  assert.equal(await uriOf("shop", "app"), "/good");
});

test("what changed after the review is not published, and a later edit leads to its own undo", async () => {
  await released("edited", markup);
  const page = await openAs(muster.keys.dev, "edited/history/undo?revision=2", {
    viewport: { width: 390, height: 800 },
    colorScheme: "dark",
  });
  await button(page, "Undo").waitFor();
  await see(page, markup);
  await inspect(page, "undo-narrow-dark");
  await apply("edited", route("app", "/later"), "--owner=shop");
  await button(page, "Undo").click();
  await see(page, "nothing was published");
  await see(page, "route/app was written in revision 3");
  await link(page, "Roll back to r1 with owner shop").waitFor();
  await inspect(page, "undo-refused-narrow-dark");
  await link(page, "Undo r3").click();
  await page.getByLabel("Message").fill(markup);
  await button(page, "Undo").click();
  await see(rows(page, "Revisions").first(), markup);
  await inspect(page, "history-narrow-dark");
  assert.equal(await page.locator("#injected").count(), 0);
  assert.equal(await uriOf("edited", "app"), "/bad");

  for (const revision of ["99", "0", encodeURIComponent(markup)]) {
    await page.goto(`${muster.origin}/console/groups/edited/history/undo?revision=${revision}`);
    await see(page, "The history has no such revision");
  }
});

test("an undo whose answer was lost is repeated once", async () => {
  await released("lost");
  const page = await openAs(muster.keys.dev, "lost/history/undo?revision=2");
  let lost = false;
  await page.route("**/revert", async (request) => {
    if (lost || request.request().postDataJSON().dry_run) return request.continue();
    lost = true;
    await request.fetch();
    await request.abort();
  });
  await button(page, "Undo").click();
  await see(page, "cannot be reached");
  await button(page, "Undo").click();
  await see(rows(page, "Revisions").first(), "revert r2");
  assert.equal(await rows(page, "Revisions").count(), 3);
});

test("each role is offered only what it may undo", async () => {
  await released("roles");
  await apply("roles", route("free", "/1"));
  await apply("roles", route("free", "/2"));
  const cases: [flags: string[], revisions: number[]][] = [
    [["--role=viewer"], []],
    [["--role=editor"], [4, 3]],
    [
      ["--role=editor", "--owner=shop"],
      [4, 3, 2, 1],
    ],
    [
      ["--role=viewer", "--allow=write:route", "--owner=shop"],
      [4, 2],
    ],
  ];
  for (const [index, [flags, revisions]] of cases.entries()) {
    const page = await openAs(await keyFor(`role-${index}`, "-g", "roles", ...flags), "roles/history");
    assert.deepEqual(
      await offered(page),
      revisions.map((n) => `Undo r${n}`),
    );
    await page.goto(`${muster.origin}/console/groups/roles/history/undo?revision=2`);
    await (revisions.includes(2) ? button(page, "Undo").waitFor() : see(page, "You cannot undo r2"));
    if (index < cases.length - 1) continue;
    await button(page, "Undo").click();
    await see(rows(page, "Revisions").first(), "revert r2");
  }
  assert.equal(await uriOf("roles", "app"), "/good");
});

test("a rollback names the owners whose objects it leaves, and leads on", async () => {
  await released("kept");
  const tenant = await openAs(await keyFor("tenant", "-g", "kept", "--role=editor"), "kept/history/rollback?to=1");
  await see(tenant, "Ask somebody whose role has that owner");
  assert.equal(await tenant.getByRole("link", { name: /^Undo|with owner/ }).count(), 0);

  const page = await openAs(muster.keys.dev, "kept/history");
  await link(page, "Roll back to r1").click();
  await see(page, "This rollback leaves 1 object of the owner shop unchanged");
  await link(page, "Undo r2").waitFor();
  await link(page, "Roll back to r1 with owner shop").waitFor();
  await inspect(page, "rollback-owned");
  await link(page, "Roll back to r1 with owner shop").click();
  await see(page.locator("del"), "/bad");
  assert.match(await processes.shell(`${await shownCommand(page)} --dry-run`), /route\/app/);
  await button(page, "Roll back").click();
  await see(rows(page, "Revisions").first(), "Rollback to r1");
  assert.equal(await uriOf("kept", "app"), "/good");
});

test("a rollback keeps credentials, and lifts a ban only with consent", async () => {
  const withKey = (key: string) => ({ consumers: [{ username: "ann", plugins: { "key-auth": { key } } }] });
  const dump = () => processes.muster(["dump", "-g", "banned", "--reveal-secrets"]);
  await muster.api("POST", "groups", { id: "banned" });
  await apply("banned", withKey("leaked"));
  await apply("banned", { ...withKey("fresh"), global_rules: { "ip-restriction": { blacklist: ["192.0.2.7"] } } });
  const page = await openAs(muster.keys.dev, "banned/history/rollback?to=1");
  await see(page, "stays as it is today");
  await button(page, "Roll back").click();
  assert.match(await dump(), /192.0.2.7/);
  await page.getByLabel("Lift the guards or bans of 1 object").check();
  await button(page, "Roll back").click();
  await see(rows(page, "Revisions").first(), "Rollback to r1");
  assert.match(await dump(), /fresh/);
  assert.doesNotMatch(await dump(), /192.0.2.7/);

  await page.goto(`${muster.origin}/console/groups/banned/history/rollback?to=1`);
  await page.getByLabel("Also restore earlier consumers").check();
  await see(page, "--with-credentials");
  await button(page, "Roll back").click();
  await page.waitForURL("**/history");
  assert.match(await dump(), /leaked/);
});

test("undoing a running rollout aborts it, also for a tenant without its owner", async () => {
  await released("staged");
  muster.simulate(0, "staged", muster.xds, "s", 2);
  await muster.settled("staged", { synced: 2 });
  await apply("staged", route("app", "/staged"), "--owner=shop", "--rollout=50%:approve,100%");
  await processes.muster(["rollout", "pause", "-g", "staged"]);
  const page = await openAs(await keyFor("stager", "-g", "staged", "--role=editor"), "staged/rollout");
  await button(page, "Resume").waitFor();
  await button(page, "Abort").waitFor();
  assert.equal(await page.getByRole("button", { name: /^Approve/ }).count(), 0);
  await link(page, "History").click();
  await link(page, "Undo r4").click();
  await see(page, "r3 has the changes of this rollout");
  await link(page, "Undo r3").click();
  await see(page, "This aborts rollout 3");
  await button(page, "Undo").click();
  await see(rows(page, "Revisions").first(), "revert r3");
  assert.equal((await muster.api("GET", "groups/staged/rollout")).rollout.state, "ROLLOUT_STATE_ABORTED");
  assert.equal(await uriOf("staged", "app"), "/bad");
});
