// Onboarding a tenant, at a server with TLS and join tokens.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { button, fill, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { markup } from "./fixture";
import { eventually, freeOffset, Processes, setting } from "./processes";

const ports = [20_010, 20_011, 20_012];

const processes = new Processes();
let browser: Browser;
let origin: string;
let admin: string;
let server: ReturnType<Processes["start"]>;
const profiles: Awaited<ReturnType<typeof newProfile>>[] = [];

async function openAs(key: string, path: string, options?: BrowserContextOptions) {
  const profile = await newProfile(browser, { ignoreHTTPSErrors: true, ...options });
  profiles.push(profile);
  const page = await profile.context.newPage();
  await page.goto(`${origin}/console/${path}`);
  await signIn(page, key);
  return page;
}

const field = (page: Page, label: string) => page.getByLabel(label, { exact: true });
const shown = (page: Page, name: string) => page.getByRole("figure", { name, exact: true }).locator("code").innerText();
const json = async (...args: string[]) => JSON.parse(await processes.muster([...args, "-o", "json"]));
const quotaOf = async (group: string) => (await json("group", "quota", group)).quota;
const keysOf = async (group: string) =>
  (await processes.muster(["api-key", "list"])).split("\n").filter((line) => line.split(/\s+/).includes(group));

/** Waits until a field has the focus and an error. */
async function refused(page: Page, label: string, error: RegExp) {
  await field(page, label).and(page.locator("[aria-invalid=true]:focus")).waitFor();
  await see(page.locator(".field-error"), error);
}

/** Fails the next request to a URL. With `arrives`, only its response is lost. */
const failOnce = (page: Page, url: RegExp, arrives: boolean) =>
  page.route(
    url,
    async (route) => {
      if (arrives) await route.fetch();
      await route.abort();
    },
    { times: 1 },
  );

before(async () => {
  const offset = await freeOffset(ports);
  const [api, xds, raft] = ports.map((port) => `127.0.0.1:${port + offset}`);
  origin = `https://${api}`;
  admin = await processes.muster(["api-key", "create", "first", "--role=admin", "--all-groups", "--api-keys-file=keys.json"]);
  const addresses = [`--admin-addr=${api}`, `--xds-addr=${xds}`, `--raft-addr=${raft}`];
  const flags = ["--server-id=a", "--data-dir=a", "--api-keys-file=keys.json", "--bootstrap", "--log-level=debug"];
  server = processes.start(setting("MUSTER"), "server", ...flags, ...addresses);
  Object.assign(processes.env, { MUSTER_ADDR: origin, MUSTER_API_KEY: admin, MUSTER_CA_FILE: "a/tls/ca.pem" });
  browser = await launch();
  await eventually(() => processes.muster(["group", "create", "policy", "--label=env=tenant", "--template=platform"]));
  const ban = { global_rules: { "ip-restriction": { blacklist: ["192.0.2.66"] } } };
  await processes.muster(["apply", "-", "-g", "policy", "--owner=platform"], JSON.stringify(ban));
  await processes.muster(["group", "create", "taken"]);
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

test("one form makes a tenant whose key works, and whose command joins a gateway", async () => {
  const page = await openAs(admin, "");
  const requests: string[] = [];
  page.on("request", (request) => requests.push(`${request.url()} ${request.postData()}`));
  await link(page, "New tenant").press("Enter");
  await fill(page, { ID: "acme", Labels: "env=tenant", Objects: "5000", "Size of the objects": "10MiB" });
  await field(page, "Refuse new Lua code").press("Space");
  await fill(page, { "Key name": "acme-team", Owners: "shop, pay" });
  await inspect(page, "new-tenant");
  await page.keyboard.press("Enter");
  const key = await shown(page, "New API key");
  const join = await shown(page, "Command for the embedded gateway");
  await inspect(page, "tenant-ready");
  assert.deepEqual(await quotaOf("acme"), { objects: 5000, bytes: 10485760, deny_code: true });
  assert.match((await keysOf("acme")).join(), /^acme-team +editor,owner:shop,owner:pay /);

  const command = await shown(page, "Equivalent command");
  await processes.shell(command.replaceAll("acme", "twin"));
  assert.deepEqual(await quotaOf("twin"), await quotaOf("acme"));
  assert.match((await keysOf("twin")).join(), /^twin-team +editor,owner:shop,owner:pay /);

  processes.start(setting("MUSTER"), ...join.split(" ").slice(1), "--http-addr=127.0.0.1:0", "--https-addr=", "--ops-addr=");
  const tenant = await openAs(key, "groups/acme/data-planes");
  await see(rows(tenant, "Data planes"), "synced");
  await link(tenant, "Objects").click();
  await see(tenant, "platform.ip-restriction");

  const kept = await page.evaluate(() => JSON.stringify([location.href, history.state, localStorage, sessionStorage]));
  const audit = await processes.muster(["audit", "--limit=0", "-o", "json"]);
  for (const text of [kept, command, audit, await server.printed(/.+/s), ...requests]) assert.ok(!text.includes(key), text);
  await link(page, "Open the group").click();
  await page.goBack();
  await field(page, "ID").waitFor();
  assert.ok(!(await page.content()).includes(key));
});

test("errors appear at their fields, and nothing that existed is adopted", async () => {
  const page = await openAs(admin, "new-tenant", { viewport: { width: 390, height: 800 }, colorScheme: "dark" });
  const texts = [
    "ID",
    "Name",
    "Description",
    "Key prefix",
    "Image tag",
    "Size of the objects",
    "Compiled size",
    "Owners",
    "Server addresses",
  ];
  await field(page, "ID").waitFor();
  const addresses = await field(page, "Server addresses").inputValue();
  await fill(page, {
    ...Object.fromEntries(texts.map((label) => [label, markup])),
    Labels: `note=${markup}`,
    "Key name": "first",
  });
  const steps: [label: string, error: RegExp, correction: string][] = [
    ["Size of the objects", /whole number/, "1 mib"],
    ["Compiled size", /whole number/, ""],
    ["ID", /1 to 64 characters/, "taken"],
    ["Key prefix", /segments/, ""],
    ["ID", /conflicts with group/, "marked"],
    ["Owners", /owner's name/, "shop"],
    ["Key name", /already exists/, markup],
    ["Server addresses", /host:port/, addresses],
  ];
  for (const [label, error, correction] of steps) {
    await page.locator("button[type=submit]").click();
    await refused(page, label, error);
    if (label === "Key name") {
      await see(page, "The group marked is created. Its quota is set. It has no key yet.");
      assert.ok(await field(page, "ID").isDisabled());
      await inspect(page, "new-tenant-narrow-dark");
      await field(page, "Objects").fill("7");
    }
    await field(page, label).fill(correction);
  }
  const key = await shown(page, "New API key");
  await button(page, "Continue").click();
  await see(page, "The tenant marked is ready");
  assert.equal(await shown(page, "New API key"), key);
  await inspect(page, "tenant-ready-narrow-dark");
  assert.equal(await page.locator("#injected").count(), 0);
  assert.deepEqual(await quotaOf("marked"), { objects: 7, bytes: 1048576 });
  assert.equal((await keysOf("marked")).length, 1);
  assert.deepEqual([await quotaOf("taken"), await keysOf("taken")], [undefined, []]);
});

test("lost requests leave no key without a quota, and make no duplicates", async () => {
  const page = await openAs(admin, "new-tenant");
  await fill(page, { ID: "flaky", Objects: "9", "Key name": "flaky-team" });
  await failOnce(page, /v1\/groups\?/, true);
  await failOnce(page, /\/quota$/, false);
  await failOnce(page, /\/api-keys\?/, true);
  await button(page, "Create tenant").click();
  await see(page, "It is not known whether the group flaky was created");
  await button(page, "Continue").click();
  await see(page, "The group flaky is created. Its quota is not confirmed");
  await see(page, "cannot be reached");
  assert.deepEqual(await keysOf("flaky"), []);
  await button(page, "Continue").click();
  await see(page, "It is not known whether the key was created");
  await button(page, "Continue").click();
  await see(page, "The tenant flaky is ready");
  assert.deepEqual([(await keysOf("flaky")).length, (await quotaOf("flaky")).objects], [1, 9]);
  await processes.shell(`MUSTER_API_KEY=${await shown(page, "New API key")} muster get -g flaky`);
});

test("a write before the quota is reported before a key exists", async () => {
  const page = await openAs(admin, "new-tenant");
  await page.route(/\/early\/quota/, async (route) => {
    await processes.muster(["apply", "-", "-g", "early"], "global_rules: {request-id: {}}");
    await route.continue();
  });
  await fill(page, { ID: "early", Objects: "100", "Key name": "early-team" });
  await button(page, "Create tenant").click();
  await see(page, "has changed the group before its quota was set");
  assert.deepEqual(await keysOf("early"), []);
  await button(page, "Continue").click();
  await see(page, "The tenant early is ready");
});

test("a group that somebody has replaced meanwhile gets no key", async () => {
  const page = await openAs(admin, "new-tenant");
  await fill(page, { ID: "replaced", "Key name": "first" });
  await button(page, "Create tenant").click();
  await refused(page, "Key name", /already exists/);
  await processes.shell("muster group delete replaced --yes && muster group create replaced");
  await field(page, "Key name").fill("second");
  await button(page, "Continue").click();
  await see(page, "Somebody has replaced the group");
  assert.deepEqual([await quotaOf("replaced"), await keysOf("replaced")], [undefined, []]);
});

test("an admin changes a quota, and gives a key its owners", async () => {
  await processes.shell("muster group create limited && muster group quota limited --objects 5 --bytes 1500 --deny-code");
  const page = await openAs(admin, "groups/limited/settings");
  assert.equal(await field(page, "Size of the objects").inputValue(), "1500");
  await fill(page, { Objects: "", "Changes per minute": "60" });
  await field(page, "Refuse new Lua code").uncheck();
  await processes.muster(["group", "quota", "limited", "--bytes=2KiB"]);
  await see(page, "2,048 bytes");
  await inspect(page, "settings-quota");
  const command = await shown(page, "Command that changes the quota");
  assert.equal(command, "muster group quota limited --objects 0 --changes-per-minute 60 --deny-code=false");
  await button(page, "Save quota").click();
  await see(page, "The quota is saved");
  await see(page, /^2,048 bytes, 60 changes per minute$/);

  await link(page, "Access").click();
  await button(page, "New key").click();
  await fill(page, { Name: "owning", Owners: markup });
  await button(page, "Create key").click();
  await refused(page, "Owners", /owner's name/);
  await field(page, "Owners").fill("shop");
  await button(page, "Create key").click();
  await see(rows(page, "API keys").filter({ hasText: "owning" }), "viewer + owner:shop");
});

test("other roles see none of these actions", async () => {
  await processes.muster(["group", "create", "roles", "--label=env=tenant"]);
  const cases: [flags: string[], buttons: string[]][] = [
    [["--role=viewer", "-g", "roles"], []],
    [["--role=admin", "-g", "roles"], ["Save"]], // the template's objects keep it from deleting the group
    [
      ["--role=editor", "--all-groups"],
      ["Save", "Delete group"],
    ],
  ];
  for (const [index, [flags, buttons]] of cases.entries()) {
    const page = await openAs(await processes.muster(["api-key", "create", `role-${index}`, ...flags]), "new-tenant");
    await see(page, "Only an admin of all groups can add a tenant");
    for (const [path, loaded] of [
      ["", "Groups"],
      ["groups/roles/settings", "Key prefix"],
    ]) {
      const answered = page.waitForResponse(path ? /can-i.*quota/ : /can-i.*api-key/);
      await page.goto(`${origin}/console/${path}`);
      await Promise.all([answered, see(page, loaded ?? "")]);
      assert.equal(await link(page, "New tenant").count(), 0);
    }
    await eventually(async () => assert.deepEqual(await page.locator("main button[type=submit]").allInnerTexts(), buttons));
  }
});
