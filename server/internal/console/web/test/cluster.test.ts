// What needs a real cluster: TLS from the built-in CA, single sign-on, join tokens, and the loss of the leader.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see } from "./browser";
import { eventually, freeOffset, kill, Processes, setting } from "./processes";

/** Above the ports of pages.test.ts, which runs at the same time. */
const firstPort = 20_000;

const processes = new Processes();
let browser: Browser;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let origins: string[];
let first: ReturnType<Processes["start"]>;
let second: ReturnType<Processes["start"]>;

before(async () => {
  const offset = await freeOffset([0, 1, 2, 3, 4, 5].map((n) => firstPort + n));
  const address = (server: number, port: number) => `127.0.0.1:${firstPort + offset + 3 * server + port}`;
  origins = [0, 1].map((server) => `https://${address(server, 0)}`);
  const provider = processes.start(process.execPath, setting("OIDC_PROVIDER"), `${origins[0]}/console/callback`);
  const issuer = await provider.printed(/(?<=issuer )http\S+(?=\n)/);
  const roles = [{ members_of: ["ops"], role: "admin", all_groups: true }];
  writeFileSync(
    join(processes.dir, "oidc.json"),
    JSON.stringify({ issuer, client_id: "muster", roles, parameters: { prompt: "consent" } }),
  );

  const key = await processes.muster(["api-key", "create", "first", "--role=admin", "--all-groups", "--api-keys-file=keys.json"]);
  const start = (id: string, n: number, ...more: string[]) =>
    processes.start(
      setting("MUSTER"),
      ...[
        "server",
        `--server-id=${id}`,
        `--data-dir=${id}`,
        "--api-keys-file=keys.json",
        "--oidc-file=oidc.json",
        "--promote-after=100ms",
      ],
      ...[
        `--admin-addr=${address(n, 0)}`,
        `--xds-addr=${address(n, 1)}`,
        `--raft-addr=${address(n, 2)}`,
        "--heartbeat-timeout=2s",
        "--leader-lease=2s",
        ...more,
      ],
    );
  first = start("a", 0, "--bootstrap");
  Object.assign(processes.env, { MUSTER_ADDR: origins[0], MUSTER_API_KEY: key, MUSTER_CA_FILE: "a/tls/ca.pem" });
  browser = await launch();
  const token = await eventually(() => processes.muster(["join-token", "create", "--for=server", "--uses=1"]));
  second = start("b", 1, `--servers=${address(0, 2)}`, `--join-token=${token}`);
  profile = await newProfile(browser, { ignoreHTTPSErrors: true });
  page = await profile.context.newPage();
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("single sign-on returns to the page, and every server accepts the session", async () => {
  await page.goto(`${origins[0]}/console/access`);
  await button(page, "Sign in with single sign-on").click();
  await page.locator("[name=login]").fill("ann+ops");
  await page.locator("[name=password]").fill("any");
  await button(page, "Sign-in").click();
  await button(page, "Continue").click();
  await see(page, "Your roles as oidc:ann@example.org");
  assert.equal(page.url(), `${origins[0]}/console/access`);

  await link(page, "Overview").click();
  await see(page, "No groups yet");
  await inspect(page, "empty-overview");

  // What a load balancer does: the same request, to the other server.
  const [cookie] = await profile.context.cookies(page.url());
  assert.deepEqual([cookie?.secure, cookie?.httpOnly, cookie?.sameSite], [true, true, "Strict"]);
  const headers = {
    Cookie: `muster-session-${new URL(origins[1] ?? "").port}=${cookie?.value}`,
    "X-Console-Token": await page.evaluate(() => localStorage.getItem("muster-console-token") ?? ""),
  };
  await eventually(async () => {
    const response = await profile.context.request.get(`${origins[1]}/console/api/v1/whoami`, { headers });
    assert.equal((await response.json()).name, "oidc:ann@example.org");
  });
});

test("the command for a new data plane works as it is shown", async () => {
  await processes.muster(["group", "create", "edge"]);
  await processes.muster(
    ["apply", "-g", "edge", "-f", "-"],
    "services: [{id: a, name: a, upstream: {nodes: [{host: 10.0.0.1, port: 80}]}}]",
  );
  await page.goto(`${origins[0]}/console/groups/edge/data-planes`);
  await see(page, "No data planes yet");
  await link(page, "Add a data plane").click();
  await button(page, "Create join token").click();
  const command = await page.getByRole("figure", { name: "Command for the embedded gateway" }).locator("code").innerText();
  await inspect(page, "add-data-plane");
  processes.start(setting("MUSTER"), ...command.split(" ").slice(1), "--http-addr=127.0.0.1:0", "--https-addr=", "--ops-addr=");
  await link(page.getByRole("navigation", { name: "Group" }), "Data planes").click();
  await see(rows(page, "Data planes"), "synced");
});

test("single sign-on after the end of a session keeps unpublished text", async () => {
  await page.goto(`${origins[0]}/console/groups/edge/objects/service/a`);
  await button(page, "Review changes").waitFor();
  const editor = page.getByRole("textbox", { name: "YAML" });
  await editor.click();
  await page.keyboard.insertText("# mine");
  await profile.context.clearCookies();
  await page.keyboard.insertText(" still");
  const [tab] = await Promise.all([
    profile.context.waitForEvent("page"),
    link(page, "Sign in with single sign-on in a new tab").click(),
  ]);
  await button(tab, "Sign in with single sign-on").click();
  await tab.locator("[name=login]").fill("ann+ops");
  await tab.locator("[name=password]").fill("any");
  await button(tab, "Sign-in").click();
  await button(tab, "Continue").click();
  await see(editor, "# mine");
  await tab.close();
  await button(page, "Reset").click();
});

test("without a leader the console is read-only", async () => {
  await eventually(async () => {
    const peers = JSON.parse(await processes.muster(["cluster", "peers", "-o", "json"]));
    assert.equal(peers.filter((peer: { voter: boolean }) => peer.voter).length, 2);
  });
  await kill(second.child);
  await see(page, "Read-only: this server has no leader");
  await page.goto(`${origins[0]}/console/groups/edge/objects/service/a`);
  await see(page.getByRole("textbox", { name: "YAML" }), "10.0.0.1");
  assert.ok(await button(page, "Delete…").isDisabled());
  await link(page, "Overview").click();
  await see(rows(page, "Groups"), "1/1");
  await see(rows(page, "Servers"), "unreachable");
  await inspect(page, "no-leader");
});

test("an open page follows the return of the leader, and the restart of its server", async () => {
  const restart = ({ child }: typeof first) => processes.start(child.spawnfile, ...child.spawnargs.slice(1));
  restart(second);
  await page.getByText("Read-only: this server has no leader").waitFor({ state: "hidden" });
  await eventually(() => processes.muster(["group", "create", "after-election"]));
  await see(rows(page, "Groups"), "after-election");

  await kill(first.child);
  await see(page, "as of");
  restart(first);
  await eventually(() => processes.muster(["group", "create", "after-restart"]));
  // The session was in the server's memory.
  await button(page, "Sign in with single sign-on").click();
  await button(page, "Continue").click();
  await see(rows(page, "Groups"), "after-restart");
});
