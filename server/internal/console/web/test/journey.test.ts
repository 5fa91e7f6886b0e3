// From an empty cluster to HTTPS requests through the gateways of two groups, without YAML and without the command line.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, commandIn, fill, inspect, launch, link, newProfile, publish, rows, see, signIn } from "./browser";
import { newCertificate } from "./certificates";
import { eventually, freeOffset, Processes, setting } from "./processes";

/** Apart from the ports of the other tests, which run at the same time. */
const firstPort = 21_000;

const processes = new Processes();
let browser: Browser;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let address: (index: number) => string;

/** Each group has a node that responds with the group's name. */
const environments = ["staging", "production"].map((group, index) => ({
  group,
  host: `${group}.example.com`,
  node: createServer((request, response) => response.end(`${group} for ${request.headers["x-consumer-username"]}`)),
  gateway: () => address(3 + index),
}));
type Environment = (typeof environments)[number];
const nodeOf = ({ node }: Environment) => `127.0.0.1:${(node.address() as AddressInfo).port}`;

before(async () => {
  const offset = await freeOffset([0, 1, 2, 3, 4].map((index) => firstPort + index));
  address = (index) => `127.0.0.1:${firstPort + offset + index}`;
  for (const { node } of environments) await once(node.listen(0, "127.0.0.1"), "listening");
  const ports = [`--admin-addr=${address(0)}`, `--xds-addr=${address(1)}`, `--raft-addr=${address(2)}`];
  const server = processes.start(setting("MUSTER"), "server", "--server-id=a", "--data-dir=a", "--bootstrap", ...ports);
  const keyFile = await server.printed(/(?<=The first API key is in ).+(?=\.\n)/);
  const key = readFileSync(join(processes.dir, keyFile), "utf8").trim();
  browser = await launch();
  profile = await newProfile(browser, { ignoreHTTPSErrors: true });
  page = await profile.context.newPage();
  await eventually(() => page.goto(`https://${address(0)}/console/`));
  await signIn(page, key);
});
after(async () => {
  await browser?.close();
  await processes.stop();
  for (const { node } of environments) node.close();
});

const tab = (name: string) => link(page.getByRole("navigation", { name: "Group" }), name).click();

async function openGroup(group: string) {
  await link(page, "Overview").click();
  await link(rows(page, "Groups"), group).click();
}

async function createGroup({ group, gateway }: Environment) {
  await link(page, "Overview").click();
  await link(page, "New group").click();
  await fill(page, { ID: group });
  await button(page, "Create group").click();
  await tab("Data planes");
  await link(page, "Add a data plane").click();
  await button(page, "Create join token").click();
  const command = await commandIn(page, "Command for the embedded gateway");
  const flags = [`--data-dir=${group}`, "--http-addr=", `--https-addr=${gateway()}`, "--ops-addr="];
  processes.start(setting("MUSTER"), ...command.split(" ").slice(1), ...flags);
  await tab("Objects");
}

async function openForm(name: string) {
  await tab("Objects");
  await link(page, "Add a service").click();
  await link(page.getByRole("navigation", { name: "Forms" }), name).click();
}

/** Gives a group a certificate and a consumer. It returns the variables with which curl trusts the one and is the other. */
async function addAccess({ group, host }: Environment) {
  const { certFile, keyFile } = await newCertificate(processes, group, [host]);
  await openForm("Certificate");
  await page.getByLabel("Certificate from a file").setInputFiles(certFile);
  await page.getByLabel("Private key from a file").setInputFiles(keyFile);
  await see(page, `${host}: expires in 89 days`);
  await inspect(page, "add-certificate");
  await publish(page);

  await openForm("Consumer");
  await fill(page, { Name: "mobile-app" });
  await inspect(page, "add-consumer");
  await publish(page);
  return `export CURL_CA_BUNDLE=${certFile} API_KEY=${await commandIn(page, "New key")}`;
}

async function shownCurl({ gateway }: Environment) {
  await page.getByLabel("Use HTTPS").check();
  await fill(page, { "Address of a data plane": gateway() });
  return commandIn(page, "Command that sends a request");
}

const responds = (line: string, want: RegExp) => eventually(async () => assert.match(await processes.shell(line), want));

test("a service goes from an empty cluster to production, and a bad change is undone", async () => {
  const [staging, production] = environments as [Environment, Environment];
  await see(page, "No groups yet");
  await createGroup(staging);
  await link(page.locator(".empty"), "Add a service").click();
  await fill(page, { Name: "shop", Hosts: staging.host, Paths: "/orders/*", Nodes: nodeOf(staging) });
  await page.getByLabel("Require an API key").check();
  await inspect(page, "add-service");
  await publish(page);
  const curl = await shownCurl(staging);
  await page.getByText("nothing serves this yet").waitFor({ state: "detached" });
  await inspect(page, "try-it");
  const inStaging = await addAccess(staging);
  await responds(`${inStaging}; ${curl}`, /^HTTP\/\S+ 200.*staging for mobile-app$/s);
  await responds(`${inStaging} API_KEY=another; ${curl}`, /^HTTP\/\S+ 401/);

  await createGroup(production);
  const inProduction = await addAccess(production);
  await openGroup("staging");
  await page.locator('a.name[href*="/service/"]').click();
  await link(page, "Publish to…").click();
  await page.getByLabel("Target group").selectOption("production");
  await fill(page, { Hosts: production.host, Nodes: nodeOf(production) });
  await button(page, "Review changes").click();
  await see(page, "The target needs its own.");
  await button(page, "Publish").click();
  await page.waitForURL("**/groups/production/**");
  await link(rows(page, "Routes"), "shop").click();
  await button(page, "Try it").click();
  const released = await shownCurl(production);
  await responds(`${inProduction}; ${released}`, /^HTTP\/\S+ 200.*production for mobile-app$/s);
  await responds(`${inStaging}; ${inProduction.replace(/ API_KEY=.*/, "")}; ${released}`, /^HTTP\/\S+ 401/);

  await openForm("Route");
  await fill(page, { Service: "shop", Name: "new-orders", Paths: "/orders/", Nodes: "127.0.0.1:1" });
  await inspect(page, "add-route");
  await publish(page);
  await responds(`${inProduction}; ${released}`, /^HTTP\/\S+ 50[23]/);

  await tab("History");
  await link(page, "Undo r4").click();
  await see(page.locator(".change"), "route/new-orders");
  await button(page, "Undo").click();
  await responds(`${inProduction}; ${released}`, /^HTTP\/\S+ 200.*production for mobile-app$/s);
  assert.deepEqual(profile.faults, []);
});
