// Two servers behind a proxy that gives the console a path prefix.
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { eventually, freeOffset, kill, Processes, setting } from "./processes";

/** Beside the ports of cluster.test.ts. */
const firstPort = 20_010;

const processes = new Processes();
const servers: ReturnType<Processes["start"]>[] = [];
let browser: Browser;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let origin: string;
let key: string;
let offset: number;
/** The server to which the proxy sends new requests. */
let target = 0;

const port = (server: number, n: number) => firstPort + offset + 3 * server + n;

/** It removes the prefix /tools/removed, passes /kept on, and has nothing else. */
const proxy = createServer((incoming, response) => {
  const { url = "", method, headers } = incoming;
  if (!/^\/(tools\/removed\/|kept)/.test(url)) return response.writeHead(404).end();
  const path = url.replace(/^\/tools\/removed/, "");
  const outgoing = request({ host: "127.0.0.1", port: port(target, 0), path, method, headers, agent: false }, (result) => {
    response.writeHead(result.statusCode ?? 502, result.headers);
    result.on("error", () => response.destroy()).pipe(response);
  });
  response.on("close", () => outgoing.destroy());
  return incoming.pipe(outgoing.on("error", () => response.destroy()));
});

before(async () => {
  offset = await freeOffset([0, 1, 2, 3, 4, 5].map((n) => firstPort + n));
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  origin = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const provider = processes.start(process.execPath, setting("OIDC_PROVIDER"), `${origin}/tools/removed/console/callback`);
  const issuer = await provider.printed(/(?<=issuer )http\S+(?=\n)/);
  const roles = [{ members_of: ["ops"], role: "admin", all_groups: true }];
  writeFileSync(join(processes.dir, "oidc.json"), JSON.stringify({ issuer, client_id: "muster", roles }));
  key = await processes.muster(["api-key", "create", "first", "--role=admin", "--all-groups", "--api-keys-file=keys.json"]);
  for (const [n, joining] of ["--bootstrap", `--servers=127.0.0.1:${port(0, 2)}`].entries()) {
    const addresses = ["admin", "xds", "raft"].map((name, i) => `--${name}-addr=127.0.0.1:${port(n, i)}`);
    const flags = ["--insecure", "--api-keys-file=keys.json", "--oidc-file=oidc.json", "--console-path-prefix=/kept", joining];
    servers.push(processes.start(setting("MUSTER"), "server", `--server-id=s${n}`, `--data-dir=s${n}`, ...addresses, ...flags));
  }
  Object.assign(processes.env, { MUSTER_ADDR: `127.0.0.1:${port(0, 0)}`, MUSTER_API_KEY: key });
  browser = await launch();
  await eventually(() => processes.muster(["group", "create", "edge"]));
  const file = "consumers: [{username: ann, credentials: [{id: phone, type: key-auth, config: {key: a-long-random-text}}]}]";
  await processes.muster(["apply", "-g", "edge", "-f", "-"], file);
  profile = await newProfile(browser);
  page = await profile.context.newPage();
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  proxy.closeAllConnections();
  proxy.close();
  await processes.stop();
});

const credential = "groups/edge/objects/credential/ann%2Fphone";
const editor = () => page.getByRole("textbox", { name: "YAML" });

for (const prefix of ["/tools/removed", "/kept"]) {
  test(`the console works below ${prefix}`, async () => {
    const root = `${origin}${prefix}/console/`;
    const strays: string[] = [];
    await page.close();
    page = await profile.context.newPage();
    page.on("request", (sent) => sent.url().startsWith(root) || strays.push(sent.url()));
    await page.goto(root + credential);
    await signIn(page, key);
    await see(editor(), "phone");
    await page.reload();
    await see(editor(), "phone");
    assert.deepEqual(
      (await profile.context.cookies()).map(({ path }) => path),
      [`${prefix}/console/`],
    );

    await link(page, "Overview").click();
    const group = `live${prefix.replaceAll("/", "-")}`;
    await processes.muster(["group", "create", group]);
    await see(rows(page, "Groups"), group);
    const targets = await page.locator("a[href^='/']").evaluateAll((all) => all.map((a) => (a as HTMLAnchorElement).href));
    await Promise.all([page.waitForEvent("load"), button(page, "Sign out").click()]);
    assert.deepEqual([page.url(), await profile.context.cookies()], [root, []]);
    assert.deepEqual([...strays, ...targets.filter((href) => !href.startsWith(root))], []);

    // As muster dev makes its link.
    const made = await fetch(`${root}auth/link`, { method: "POST", headers: { "X-API-KEY": key } });
    await page.goto("about:blank");
    await page.goto(origin + prefix + (await made.json()).path);
    await Promise.all([page.waitForEvent("load"), button(page, "Sign out").click()]);
  });
}

test("the prefix leads to the console, and single sign-on returns below it", async () => {
  await page.goto(`${origin}/kept`);
  assert.equal(page.url(), `${origin}/kept/console/`);
  await page.goto(`${origin}/tools/removed/console/access`);
  await button(page, "Sign in with single sign-on").click();
  await page.locator("[name=login]").fill("ann+ops");
  await page.locator("[name=password]").fill("any");
  await button(page, "Sign-in").click();
  await button(page, "Continue").click();
  await see(page, "Your roles as oidc:ann@example.org");
  assert.equal(page.url(), `${origin}/tools/removed/console/access`);
});

test("a draft outlasts the server that holds its session", async () => {
  await eventually(async () => assert.ok((await fetch(`http://127.0.0.1:${port(1, 0)}/readyz`)).ok));
  target = 1;
  await page.goto(`${origin}/kept/console/${credential}`);
  await signIn(page, key);
  target = 0;
  await page.reload();
  await button(page, "Review changes").waitFor();
  await editor().click();
  await page.keyboard.press("ControlOrMeta+End");

  // A short outage needs no sign-in.
  const lost = { status: 503, headers: { "X-Console-Session-Lost": "true" }, json: { code: 14 } };
  await page.route("**/api/v1/**", (route) => route.fulfill(lost));
  await page.keyboard.insertText("# mine");
  await see(page, "The server that holds your session does not respond");
  await page.unrouteAll();
  await see(page, "No problems found");

  await editor().focus();
  if (servers[1]) await kill(servers[1].child);
  await page.keyboard.insertText(" still");
  await see(page, "The server that holds your session does not respond");
  assert.ok(!(await page.getByText("Live", { exact: true }).isVisible()));
  await inspect(page, "session-lost");
  await signIn(page, key);
  await see(editor(), "# mine");
  await see(page, "No problems found");
});
