// Ssls with acme: their state, and the revisions by which the servers deliver their secrets.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, errorAt, fill, inspect, launch, link, newProfile, publish, rows, see, signIn } from "./browser";
import { newCertificate } from "./certificates";
import { markup } from "./fixture";
import { eventually, Processes, setting } from "./processes";

const processes = new Processes();
let browser: Browser;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let origin: string;

const open = (path: string) => page.goto(`${origin}/console/groups/default${path}`);
const revision = async () => (await processes.muster(["dump"])).match(/at r\d+/)?.[0];

/** A CA that hangs up. */
const ca = createServer((socket) => socket.destroy());
let byDns = false;

function writeIssuer() {
  const url = `https://127.0.0.1:${(ca.address() as AddressInfo).port}`;
  const acme = { url, accept_terms: true, names: ["*.example"], dns_command: byDns ? "/bin/true" : undefined };
  writeFileSync(join(processes.dir, "next.json"), JSON.stringify({ managers: [{ name: "acme/le", groups: ["default"], acme }] }));
  renameSync(join(processes.dir, "next.json"), join(processes.dir, "secrets.json"));
}

/** Changes the kind of challenge, on which the secret of each name depends. */
async function deliver() {
  const before = await revision();
  byDns = !byDns;
  writeIssuer();
  await eventually(async () => assert.notEqual(await revision(), before));
}

before(async () => {
  await once(ca.listen(0, "127.0.0.1"), "listening");
  writeIssuer();
  const flags = ["--server-id=a", "--data-dir=a", "--bootstrap", "--insecure", "--secrets-file=secrets.json"];
  const server = processes.start(setting("MUSTER"), "server", ...flags, "--admin-addr=127.0.0.1:0", "--xds-addr=127.0.0.1:0");
  const keyFile = await server.printed(/(?<=The first API key is in ).+(?=\.\n)/);
  const key = readFileSync(join(processes.dir, keyFile), "utf8").trim();
  const address = await server.printed(/(?<=admin on )\S+(?=,)/);
  origin = `http://${address}`;
  Object.assign(processes.env, { MUSTER_ADDR: address, MUSTER_API_KEY: key });
  await processes.muster(["group", "create", "default"]);
  await processes.muster(["apply", "-"], "ssls: [{id: shop, snis: [a.example, b.example], acme: le}]");
  browser = await launch();
  profile = await newProfile(browser);
  page = await profile.context.newPage();
  await open("");
  await signIn(page, key);
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  await processes.stop();
  ca.close();
});

test("the list and the page say why a name has no certificate", async () => {
  await open("?kind=ssl");
  await see(page, "self-signed");
  await see(page, "no data plane of the group is connected");
  await inspect(page, "acme-list");
  await page.route("**/acme/names", async (route) => {
    const { names } = await (await route.fetch()).json();
    await route.fulfill({ json: { names: [names[0], { ...names[1], state: "ACME_STATE_FAILING", reason: markup }] } });
  });
  await see(page, "1 of 2 failing");
  await open("/objects/ssl/shop");
  await see(rows(page, "Certificates").last(), markup);
  await see(rows(page, "Certificates").first(), "pending");
  await inspect(page, "acme-ssl");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("the forms offer the group's issuer", async () => {
  await open("/add/ssl");
  await page.getByLabel("Source").selectOption("ACME issuer le");
  await fill(page, { Names: "c.elsewhere" });
  await button(page, "Review changes").click();
  await errorAt(page, "Names", "does not allow the name");
  await fill(page, { Names: "c.example" });
  await publish(page);
  await see(rows(page, "Certificates"), "pending");

  const { cert, key } = await newCertificate(processes, "own", ["c.example"]);
  await link(page, "ssl/c.example").click();
  await link(page, "Replace the certificate").click();
  await fill(page, { Certificate: cert, "Private key": key });
  await publish(page);
  assert.doesNotMatch(await processes.muster(["get", "ssl/c.example", "-o", "yaml"]), /acme/);
  await page.reload();
  await page.getByLabel("Source").selectOption("ACME issuer le");
  await publish(page);
  assert.doesNotMatch(await processes.muster(["get", "ssl/c.example", "-o", "yaml"]), /CERTIFICATE/);
  await processes.muster(["delete", "ssl/c.example", "--yes"]);
});

test("deliveries fail no edit, rollback or deletion", async () => {
  await open("/objects/ssl/shop");
  await button(page, "Review changes").waitFor();
  await page.getByRole("textbox", { name: "YAML" }).click();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText("ssls: [{id: shop, snis: [a.example, b.example], acme: le, labels: {team: a}}]");
  await deliver();
  await button(page, "Review changes").click();
  await button(page, "Publish").waitFor();
  await deliver();
  await button(page, "Publish").click();
  await see(page, "Published as");

  await open("/history/rollback?to=1");
  await button(page, "Roll back").waitFor();
  await deliver();
  await deliver();
  await button(page, "Roll back").click();
  await page.waitForURL("**/history");

  await open("/objects/ssl/shop");
  await button(page, "Delete…").click();
  await button(page, "Delete").waitFor();
  await deliver();
  await button(page, "Delete").click();
  await eventually(async () => assert.doesNotMatch(await processes.muster(["dump"]), /shop/));
});
