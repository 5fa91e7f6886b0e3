// What must hold when things go wrong: no work is lost, no status is false, and every command runs.
import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { Browser, Page, Route } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { type Fixture, service, startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Fixture;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;

const open = (path: string) => page.goto(`${muster.origin}/console/${path}`);
const editor = () => page.getByRole("textbox", { name: "YAML" });
const shownCommand = () => page.getByRole("figure", { name: "Equivalent command" }).locator("code").innerText();
const textOf = async (group: string, id: string) =>
  (await muster.api("GET", `groups/${group}/resources/service/${id}/text`)).text as string;
const unavailable = { status: 503, json: { code: 14, message: "try later" } };

async function createGroup(id: string, host?: string, more = {}) {
  await muster.api("POST", "groups", { id, ...more });
  await muster.apply(id, service("a", host), "Start", "dev");
}

async function type(text: string) {
  await button(page, "Review changes").waitFor();
  await editor().click();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(text);
}

/** Opens the service of a group, and changes its port. */
async function edit(group: string) {
  await open(`groups/${group}/objects/service/a`);
  await type((await textOf(group, "a")).replace("8443", "9999"));
}

async function review() {
  await button(page, "Review changes").click();
  await button(page, "Publish").waitFor();
}

/** Makes the page's confirmations fail, and returns a function that counts them. */
async function declineConfirmations() {
  await page.evaluate("window.asked = 0; window.confirm = () => !++window.asked; 0");
  return () => page.evaluate("window.asked");
}

async function become(name: string, ...role: string[]) {
  const key = await processes.muster(["api-key", "create", name, ...role]);
  await Promise.all([page.waitForEvent("load"), button(page, "Sign out").click()]);
  await signIn(page, key);
}

before(async () => {
  [muster, browser] = await Promise.all([startDev(processes), launch()]);
});
beforeEach(async () => {
  profile = await newProfile(browser);
  page = await profile.context.newPage();
  await open("access");
  await signIn(page, muster.keys.dev ?? "");
});
afterEach(async () => {
  await profile.context.close();
  assert.deepEqual(profile.faults, []);
});
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("a change that was reviewed as a rollout is not published to all at once", async () => {
  await muster.apply("default", service("a"), "Start", "dev");
  await processes.muster(["wait", "--min-data-planes=1"]);
  await muster.api("PATCH", "groups/default", { rollout: "50%:approve,100%" });
  await edit("default");
  await review();
  await see(page, "starts a rollout");
  await page.getByLabel("Message").fill("Move the port");
  await muster.api("PATCH", "groups/default", { rollout: "" });
  await button(page, "Publish").click();
  await see(page, "nothing was published");
  await see(page, "reaches 1 connected data plane");
  assert.match(await textOf("default", "a"), /8443/);
  assert.equal(await page.getByLabel("Message").inputValue(), "Move the port");
});

test("text outlasts its group, and does not overwrite the group that takes its id", async () => {
  await createGroup("reborn");
  await edit("reborn");
  await muster.api("DELETE", "groups/reborn?force=true");
  await see(page, "This group was deleted");
  await see(editor(), "9999");
  await createGroup("reborn", "10.9.9.9");
  await see(page, "while you were editing");
  assert.ok(await button(page, "Review changes").isDisabled());
});

test("text that is typed while a change is published stays", async () => {
  await createGroup("typing");
  await edit("typing");
  await review();
  await page.route("**/commit", async (route) => {
    await editor().click();
    await page.keyboard.insertText("# later");
    await route.continue();
  });
  await button(page, "Publish").click();
  await see(page, "while you were editing");
  await see(editor(), "# later");
});

test("undo does not empty the editor, and takes back a reset", async () => {
  await createGroup("undo");
  await open("groups/undo/objects/service/a");
  await button(page, "Review changes").waitFor();
  await editor().press("ControlOrMeta+z");
  assert.match(await editor().innerText(), /8443/);
  await type("# mine");
  await button(page, "Reset").click();
  await see(editor(), "8443");
  await editor().press("ControlOrMeta+z");
  await see(editor(), "# mine");
});

test("the review of another id says that the old object stays, and returns the focus", async () => {
  await createGroup("renamed");
  await open("groups/renamed/objects/service/a");
  await type(JSON.stringify(service("b")));
  await review();
  await see(page, "service/a stays as it is");
  await button(page, "Cancel").press("Enter");
  await page.locator("main:focus").waitFor();
});

test("signing out and leaving the settings ask before they discard", async () => {
  await open("groups/default/settings");
  await page.getByLabel("Image tag").fill("mine");
  await see(page, "--image-tag mine");
  const asked = await declineConfirmations();
  await link(page, "History").click();
  assert.equal(await asked(), 1);
  await button(page, "Sign out").click();
  assert.equal(await asked(), 2);
  assert.equal(await page.getByLabel("Image tag").inputValue(), "mine");
});

test("an xDS resource of an unknown type is edited without losing its bytes", async () => {
  const resource = { "@type": "type.googleapis.com/vendor.Unknown", "@bytes": "CgFj" };
  await muster.api("POST", "groups", { id: "raw" });
  await muster.apply("raw", { xds_resources: [{ id: "c", name: "c", resource }] }, "Start", "dev");
  await open("groups/raw");
  await link(rows(page, "Objects"), "c").click();
  const { text } = await muster.api("GET", "groups/raw/resources/xds_resource/c/text");
  await type(`${text}    labels: {team: a}\n`);
  await review();
  await see(page.locator(".change"), "labels");
  await button(page, "Publish").click();
  await see(page, "Published as r2");
  assert.match(JSON.stringify(await muster.api("GET", "groups/raw/resources?reveal_secrets=true")), /"CgFj"/);
  await open("groups/raw/history/diff?to=1");
  await see(page.locator(".change"), "@bytes");
});

test("the commands of the settings do what the form does", async () => {
  await open("new-group");
  await page.getByLabel("ID", { exact: true }).fill("-dash");
  await page.getByLabel("Description").fill("Ann's $HOME `é`");
  await page.getByLabel("Labels").fill('teams=a,b\nsize=5"');
  await see(page, "size=5");
  await processes.shell(await shownCommand());
  const read = async () => (await muster.api("GET", "groups/-dash")).group;
  const created = await read();
  assert.deepEqual([created.description, created.labels], ["Ann's $HOME `é`", { teams: "a,b", size: '5"' }]);

  await processes.muster(["group", "quota", "--objects=5000", "--", "-dash"]);
  await open("groups/-dash/settings");
  await see(page, "5,000 objects");
  await page.getByLabel("Description").fill("");
  await page.getByLabel("Labels").fill("");
  await see(page, "--label ''");
  await processes.shell(await shownCommand());
  const updated = await read();
  assert.deepEqual([updated.description, updated.labels], [undefined, undefined]);
});

test("the command of each view runs, also for a viewer", async () => {
  await createGroup("-views");
  const credentials = [{ id: "k", name: "k", type: "key-auth", config: { key: "a-secret-key" } }];
  const objects = { consumers: [{ username: "u", credentials }], global_rules: { "request-id": {} } };
  await muster.apply("-views", objects, "More", "dev");
  muster.simulate(0, "-views", muster.xds, "eu/a@b:c~", 1);
  await muster.settled("-views", { synced: 1 });
  async function run(...paths: string[]) {
    for (const path of paths) {
      await open(path);
      await page.getByRole("figure", { name: "Equivalent command" }).waitFor();
      await page.getByText("Loading…").first().waitFor({ state: "hidden" });
      assert.deepEqual(await page.getByRole("alert").allInnerTexts(), [], path);
      const line = await shownCommand();
      await processes.shell(line.startsWith("muster diff") ? `${line}; test $? = 1` : line);
    }
  }
  const inGroup = (...paths: string[]) => paths.map((path) => `groups/-views${path}`);
  await run("access", ...inGroup("/objects/credential/u%2Fk"));
  await become("onlooker", "--role=viewer", "--group=-views");
  await run(
    ...["access", "topology", "data-planes?state=synced", `audit?author=${encodeURIComponent('a"b')}&group=-views`],
    ...inGroup(
      "?kind=global_rule",
      "/objects/global_rule/request-id",
      "/history",
      "/history/diff?to=2",
      "/upstreams",
      "/settings",
    ),
    ...inGroup(`/data-planes/${encodeURIComponent("eu/a@b:c~-01")}`, "/objects/service/a"),
  );
  await see(page, "muster get service/a -g -views -o yaml");
});

test("a role is offered only what it may do", async () => {
  await createGroup("roles");
  await muster.apply("roles", service("b"), "More", "dev");
  /** Opens a view, and waits until the answers about its permissions are shown. */
  async function visit(path: string, loaded: string) {
    await open(path);
    await see(page, loaded);
    await page.waitForFunction(() => performance.getEntriesByType("resource").some(({ name }) => name.includes("can-i")));
  }
  await become("tenant", "--role=editor", "--group=roles");
  await open("groups/roles/settings");
  await see(page, "Only an editor of all groups can change this");
  assert.ok(await page.getByLabel("Labels").isDisabled());
  await page.getByLabel("Minimum of connected").fill("2");
  await button(page, "Save").click();
  await see(page, "The settings are saved");
  await visit("groups/roles/data-planes", "An admin of this group can add one");
  assert.equal(await link(page, "Add a data plane").count(), 0);
  await open("new-group");
  await see(page, "Only an editor of all groups can create one");

  await become("writer", "--role=viewer", "--group=roles", "--allow=write:*");
  const answered = page.waitForResponse(/can-i\?verb=delete/);
  await visit("groups/roles/history", "Start");
  await answered;
  assert.equal(await link(page, "Roll back to r1").count(), 0);
});

test("every refused object is shown", async () => {
  await createGroup("refused");
  muster.simulate(0, "refused", muster.xds, "picky", 1, { Refuse: "broken", Reason: "no" });
  await muster.settled("refused", { synced: 1 });
  const ids = [1, 2, 3, 4, 5, 6, 7].map((n) => `broken${n}`);
  await muster.apply("refused", { services: ids.flatMap((id) => service(id).services) }, "Break", "dev");
  await open("");
  await see(page, "4 more refused objects");
  await open("groups/refused");
  await eventually(async () => assert.equal(await rows(page, "Objects").getByText("refused").count(), ids.length));
  await page.getByText("4 more refused objects").click();
  await inspect(page, "refusals");
  await open("groups/refused/objects/service/broken7");
  await see(page.getByRole("alert"), "service/broken7");
});

test("a list that fails has no counts, recovers by itself, and marks the rows of another filter", async () => {
  await page.route("**/resources?*", (route) => route.fulfill(unavailable));
  await open("groups/default");
  await see(page, "Try later");
  assert.doesNotMatch(await page.getByRole("navigation", { name: "Kinds" }).innerText(), /\d/);
  await page.unrouteAll();
  await rows(page, "Objects").first().waitFor();

  await page.route("**/resources?*", () => {});
  await page.getByRole("link", { name: "Consumers" }).click();
  await page.locator(".superseded ~ .table").waitFor();
});

test("figures that cannot be refreshed are not shown as current", async () => {
  await page.clock.install();
  await open("");
  const servers = page.getByRole("region", { name: "Servers ready" });
  await see(servers, "Leader");
  await page.route("**/cluster/peers", (route) => route.fulfill(unavailable));
  await page.clock.fastForward(15_000);
  await see(servers, "–");
});

test("a request that hangs is given up and repeated", async () => {
  await page.clock.install();
  await page.route("**/resources?*", () => {}, { times: 1 });
  await Promise.all([page.waitForRequest("**/resources?*"), open("groups/default")]);
  await page.clock.fastForward(140_000);
  await rows(page, "Objects").first().waitFor();
});

test("a sign-in as somebody else in another tab leaves nothing of the first person", async () => {
  await createGroup("private");
  await open("");
  await see(rows(page, "Groups"), "private");
  const key = await processes.muster(["api-key", "create", "next", "--role=viewer", "--group=default"]);
  const other = await profile.context.newPage();
  await other.goto(page.url());
  await Promise.all([other.waitForEvent("load"), button(other, "Sign out").click()]);
  await see(page, "Your session has ended");
  await signIn(other, key);
  for (const tab of [page, other]) {
    await see(tab.getByRole("banner"), "next");
    await see(rows(tab, "Groups"), "default");
    assert.doesNotMatch(await tab.content(), /private/);
  }
});

test("a tab notices that the watching tab has fallen silent", async () => {
  await see(page, "Live");
  const other = await profile.context.newPage();
  await other.goto(page.url());
  await see(other, "Live");
  await page.evaluate("BroadcastChannel.prototype.postMessage = () => {}; 0");
  await other.evaluate("const { now } = Date; Date.now = () => now() + 60000; 0");
  await see(other, "This is the status as of");
});

test("the next page starts at its top, and a long review with its totals", async () => {
  await createGroup("many");
  const services = Array.from({ length: 250 }, (_, n) => service(`s${n}`).services).flat();
  await muster.apply("many", { services }, "Fill", "dev");
  await open("groups/many");
  await link(page, "Next").click();
  await link(page, "Previous").waitFor();
  await page.waitForFunction(() => scrollY === 0);

  await open("groups/many/history/rollback?to=1");
  await see(page, "250 deleted");
});

test("the settings follow a restore", async () => {
  await createGroup("restored", undefined, { image_tag: "old" });
  await processes.muster(["backup", "save", "settings.snap", "--plaintext"]);
  await muster.api("PATCH", "groups/restored", { image_tag: "new" });
  await open("groups/restored/settings");
  const tag = page.getByLabel("Image tag");
  assert.equal(await tag.inputValue(), "new");
  await processes.muster(["backup", "restore", "settings.snap", "--yes"]);
  await eventually(async () => assert.equal(await tag.inputValue(), "old"));

  // This restore changes only the epoch.
  await tag.fill("mine");
  await processes.muster(["backup", "restore", "settings.snap", "--yes"]);
  await button(page, "Load their settings").click();
  await eventually(async () => assert.equal(await tag.inputValue(), "old"));
});

test("a change that follows a restore is not overwritten", async () => {
  await createGroup("reused");
  await processes.muster(["backup", "save", "reused.snap", "--plaintext"]);
  await muster.apply("reused", service("a", "10.1.1.1"), "Before the restore", "dev");
  await edit("reused");
  await review();
  // The page learns nothing until it has tried to publish.
  const held: Route[] = [];
  await page.route("**/resources/**", (route) => held.push(route));
  await processes.muster(["backup", "restore", "reused.snap", "--yes"]);
  const { revision } = await muster.apply("reused", service("a", "10.9.9.9"), "After the restore", "dev");
  await button(page, "Publish").click();
  await see(page, "nothing was published");
  assert.match(await textOf("reused", "a"), /10\.9\.9\.9/);

  await page.route("**/resources/**", (route) => route.continue());
  for (const route of held) await route.continue();
  await see(page, `dev changed this object in r${revision} while you were editing`);
});
