// The forms for services, routes, consumers, keys and certificates, with the gateway of `muster dev`.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { kinds } from "../src/objects";
import { button, commandIn, errorAt, fill, inspect, launch, link, newProfile, publish, rows, see, signIn } from "./browser";
import { newCertificate } from "./certificates";
import { markup, startDev } from "./fixture";
import { eventually, Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Awaited<ReturnType<typeof startDev>>;
let page: Page;
const faults: string[][] = [];
/** The URLs that the pages have shown or requested. */
const urls: string[] = [];

async function profileOf(key = "", options?: BrowserContextOptions) {
  const profile = await newProfile(browser, options);
  faults.push(profile.faults);
  const page = await profile.context.newPage();
  page.on("request", (request) => urls.push(request.url()));
  page.on("framenavigated", (frame) => urls.push(frame.url()));
  await page.goto(`${muster.origin}/console/`);
  await signIn(page, key);
  return page;
}

const open = (path: string, on = page) => on.goto(`${muster.origin}/console/groups/${path}`);
const apply = (file: object, ...flags: string[]) => processes.muster(["apply", "-", ...flags], JSON.stringify(file));
const stored = async (path: string) => {
  const { resource } = await muster.api("GET", `groups/default/resources/${path}?reveal_secrets=true`);
  return { ...(Object.values(resource.resource)[0] as object), update_time: undefined };
};
const newKey = () => commandIn(page, "New key");

/** Types each text, with the tab key in between. */
async function typeInFields(page: Page, ...texts: string[]) {
  for (const [index, text] of texts.entries()) {
    if (index > 0) await page.keyboard.press("Tab");
    await page.keyboard.type(text);
  }
}

function answers(key: string, status: number) {
  return eventually(async () => {
    const response = await fetch(`http://${muster.http}/private`, { headers: { apikey: key } });
    assert.equal(response.status, status);
  });
}

/** Fails if a secret is anywhere but in the page's own memory. */
async function assertKept(secret = "") {
  const kept = await page.evaluate(() =>
    JSON.stringify([{ ...localStorage }, { ...sessionStorage }, history.state, document.title]),
  );
  const commands = await page.locator(".command .prompt").allTextContents();
  const logs = [
    muster.output(),
    await processes.muster(["audit", "-o", "json"]),
    await processes.muster(["history", "-o", "json"]),
  ];
  assert.ok(secret.length > 20);
  for (const text of [kept, ...commands, ...urls, ...logs]) assert.ok(!text.includes(secret), text);
}

before(async () => {
  muster = await startDev(processes);
  await apply({ routes: [{ id: "private", service_id: "echo", uris: ["/private"], plugins: { "key-auth": {} } }] });
  browser = await launch();
  page = await profileOf(muster.keys.dev);
});
afterEach(() =>
  assert.deepEqual(
    faults.flatMap((list) => list.splice(0)),
    [],
  ),
);
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("errors appear at their fields, and markup stays text", async () => {
  const cases: Record<string, [values: Record<string, string>, errors: Record<string, string | RegExp>][]> = {
    service: [
      [{ Name: "echo", Nodes: "a" }, { Name: "A service has this name already" }],
      [{ Name: "a", Nodes: "http://a/path" }, { Nodes: "without a path" }],
      [{ Name: "a", Nodes: "https://a b" }, { Nodes: "the same scheme" }],
      [{ Name: "a", Nodes: "https://10.0.0.5" }, { Nodes: "nodes are IP addresses" }],
      [
        { Name: markup, Nodes: "a:99999", Hosts: markup, Paths: markup, Methods: markup },
        { Nodes: "99999", Hosts: "<img", Paths: "<img", Methods: "<IMG" },
      ],
    ],
    route: [
      [{ Service: markup, Name: markup }, { Service: markup }],
      [{ Service: "echo", Name: "echo" }, { Name: "has this name already" }],
      [{ Name: markup, Nodes: markup }, { Nodes: "<img" }],
    ],
    consumer: [[{ Name: markup, Description: markup }, { Name: "is not a valid username" }]],
    credential: [[{ Consumer: markup, Name: markup }, { Consumer: markup }]],
    ssl: [
      [{ Certificate: markup, "Private key": markup, Names: markup }, { Certificate: "no certificate in PEM" }],
      [{ Certificate: " ", "Private key": "", Names: "" }, { Certificate: "no certificate in PEM" }],
    ],
  };
  for (const [kind, attempts] of Object.entries(cases)) {
    await open(`default/add/${kind}`);
    for (const [values, errors] of attempts) {
      await fill(page, values);
      await button(page, "Review changes").click();
      for (const [label, text] of Object.entries(errors)) await errorAt(page, label, text);
      assert.equal(await page.locator("[aria-invalid=true]").count(), Object.keys(errors).length);
      assert.equal(await page.locator("[aria-invalid=true]:focus").count(), 1);
      assert.equal(await page.getByRole("alert").count(), 0);
    }
    await inspect(page, `form-errors-${kind}`);
  }

  await open("default/add/service");
  await fill(page, { Name: markup, Hosts: "markup.test", Paths: "/$(id)'`/*", Nodes: muster.echo });
  await publish(page);
  await fill(page, { "Address of a data plane": muster.http });
  const curl = await commandIn(page, "Command that sends a request");
  await eventually(async () => assert.match(await processes.shell(curl), /^HTTP\/1.1 200.*\$\(id\)/s));
  assert.equal(await page.locator("#injected").count(), 0);
});

test("a route is added by keyboard, in a narrow and dark window", async () => {
  await apply({
    services: [
      {
        name: "depot",
        hosts: ["depot.test"],
        plugins: { "key-auth": { header: "X-Key" } },
        upstream: { nodes: { [muster.echo]: 1 } },
      },
    ],
  });
  await apply({ consumers: [{ username: "driver", plugins: { "key-auth": { key: "key-of-driver" } } }] });
  const page = await profileOf(muster.keys.dev, { viewport: { width: 390, height: 800 }, colorScheme: "dark" });
  await open("default/objects/service/depot", page);
  await link(page, "Add a route").press("Enter");
  assert.equal(await page.getByLabel("Service", { exact: true }).inputValue(), "depot");
  await page.getByLabel("Name", { exact: true }).focus();
  await typeInFields(page, "parcels", "", "/parcels/*", "post put");
  await inspect(page, "add-route-narrow");
  await page.keyboard.press("Enter");
  await button(page, "Publish").waitFor();
  await page.getByLabel("Message").press("Enter");
  await see(page, "First set API_KEY");
  await typeInFields(page, "", "", muster.http);
  await inspect(page, "try-narrow");
  const curl = await commandIn(page, "Command that sends a request");
  assert.equal(curl, `curl -i -X POST -H "X-Key: $API_KEY" --connect-to ::${muster.http} http://depot.test/parcels/`);
  await eventually(async () => assert.match(await processes.shell(`API_KEY=key-of-driver; ${curl}`), /^HTTP\/1.1 200/));
  for (const view of ["add/service", "add/consumer", "add/credential", "add/ssl", "objects/consumer/driver"]) {
    await open(`default/${view}`, page);
    await see(page, /Review changes/);
    await inspect(page, `narrow-${view.replaceAll("/", "-")}`);
  }
});

test("what is published is what the form had at its review", async () => {
  await open("default/add/service");
  await fill(page, { Name: "race", Hosts: "race.test", Nodes: "10.0.0.1" });
  await button(page, "Review changes").click();
  await button(page, "Publish").waitFor();
  await fill(page, { Nodes: "10.0.0.2" });
  await button(page, "Publish").waitFor({ state: "detached" });
  await button(page, "Review changes").click();
  await button(page, "Publish").waitFor();
  await apply({ services: [{ name: "race", upstream: { nodes: { "10.0.0.3:80": 1 } } }] });
  await button(page, "Publish").click();
  await see(page, "nothing was published");
  assert.match(await processes.muster(["get", "service/race", "-o", "yaml"]), /10\.0\.0\.3/);
});

test("a consumer gets a key, a second one, and loses the first", async () => {
  await open("default?kind=consumer");
  await link(page, "Add a consumer").click();
  await fill(page, { Name: "driver" });
  await button(page, "Review changes").click();
  await errorAt(page, "Name", "exists already");
  await fill(page, { Name: "mobile-app", Description: "The shop's app" });
  await publish(page);
  const first = await newKey();
  await inspect(page, "new-key");
  await answers(first, 200);
  await assertKept(first);

  await link(page, "consumer/mobile-app").click();
  await link(page, "Add a key").click();
  await fill(page, { Name: "tablet" });
  await publish(page);
  const second = await newKey();
  await page.goBack();
  await page.goForward();
  await button(page, "Review changes").waitFor();
  assert.ok(!(await page.content()).includes(second));

  await open("default/objects/consumer/mobile-app");
  await eventually(async () => assert.equal(await rows(page, "Credentials").count(), 2));
  await link(page, "Revoke mobile-app/key").waitFor();
  await inspect(page, "consumer");
  await link(page, "Revoke mobile-app/key").click();
  await button(page, "Revoke").waitFor();
  await inspect(page, "revoke-key");
  await button(page, "Revoke").click();
  await answers(first, 401);
  await answers(second, 200);
});

test("rotating or revoking a key changes no other field", async () => {
  const about = { desc: `no: ${markup}\n# two lines `, labels: { n: "007", when: "2030-01-01" } };
  const limit = { "limit-count": { count: 1000, time_window: 60 } };
  const plugins = { "key-auth": { key: "own-key" }, "basic-auth": { username: "ann", password: "a-password" }, ...limit };
  const credentials = [{ id: "c", name: "main", ...about, plugins: { "key-auth": { key: "main-key" } } }];
  await apply({ consumers: [{ username: "ann", ...about, plugins, credentials }] });
  for (const [path, old] of Object.entries({ "consumer/ann": "own-key", "credential/ann%2Fc": "main-key" })) {
    const was = JSON.stringify(await stored(path));
    await open(`default/objects/${path}`);
    await link(page, "Rotate the key").click();
    await button(page, "Review changes").click();
    await see(page, "plugins.key-auth.key");
    await inspect(page, "rotate-key");
    await button(page, "Publish").click();
    const key = await newKey();
    assert.deepEqual(JSON.parse(JSON.stringify(await stored(path))), JSON.parse(was.replace(old, key)));
    await answers(old, 401);
    await answers(key, 200);
    await assertKept(key);
  }

  const was = await stored("consumer/ann");
  await open("default/objects/consumer/ann");
  await link(page, "Revoke the key").click();
  await button(page, "Revoke").click();
  await link(page, "Add a key").waitFor();
  assert.deepEqual(await stored("consumer/ann"), { ...was, plugins: { "basic-auth": plugins["basic-auth"], ...limit } });
});

test("a certificate is read from the files that people have", async () => {
  const { cert, key } = await newCertificate(processes, "files", ["files.test", "*.files.test"]);
  const other = await newCertificate(processes, "other", ["files.test"]);
  const upload = (label: string, buffer: Buffer) =>
    page.getByLabel(`${label} from a file`).setInputFiles({ name: "file", mimeType: "text/plain", buffer });
  await open("default/add/ssl");
  await upload("Certificate", Buffer.from(cert.replace(/-.*-/g, ""), "base64"));
  await see(page, "file is not a PEM file");
  await fill(page, { Certificate: cert.replace(/\n.*\n/, "\n"), "Private key": key });
  await see(page, "This certificate cannot be read.");
  await fill(page, { Certificate: cert, "Private key": other.key });
  await button(page, "Review changes").click();
  await errorAt(page, "Private key", /match|belong/);

  const both = `Bag Attributes\n${key}subject=CN = files\n${cert}`;
  const variants = [
    Buffer.from(`\ufeff${both}`.replaceAll("\n", "\r\n")),
    Buffer.from(`\ufeff${both}`, "utf16le"),
    Buffer.from(both.replace(/^/gm, "    ").trimEnd()),
  ];
  const described: string[] = [];
  page.on("request", (request) => request.url().endsWith("/describe-changes") && described.push(request.postData() ?? ""));
  for (const buffer of variants) {
    await open("default/add/ssl");
    await upload("Certificate", buffer);
    await see(page, /files\.test, \*\.files\.test: expires in 89 days/);
    await button(page, "Review changes").click();
    await see(page.getByRole("list", { name: "Certificates" }), "*.files.test");
  }
  await button(page, "Publish").click();
  await see(page, "Published as");
  const { resources } = await muster.api("GET", "groups/default/resources?kinds=ssl&reveal_secrets=true");
  assert.deepEqual(
    resources.map(({ resource: { ssl } }: { resource: { ssl: Record<string, unknown> } }) => [ssl.snis, ssl.cert, ssl.key]),
    [[["files.test", "*.files.test"], cert, key]],
  );
  const line = key.split("\n")[2] ?? "";
  await assertKept(line);
  assert.ok(described.length > 0 && !described.join().includes(line));
});

test("replacing one of two certificates changes no other field", async () => {
  const [ec, rsa, renewed] = [
    await newCertificate(processes, "ec", ["two.test"], 10),
    await newCertificate(processes, "rsa", ["two.test"], 10, "rsa"),
    await newCertificate(processes, "renewed", ["two.test", "more.test"], 200, "rsa"),
  ];
  const settings = { snis: ["two.test"], labels: { team: "a" }, ssl_protocols: ["TLSv1.3"], client: { ca: ec.cert, depth: 2 } };
  await apply({ ssls: [{ id: "two", ...settings, cert: ec.cert, key: ec.key, certs: [rsa.cert], keys: [rsa.key] }] });
  const was = await stored("ssl/two");
  await open("default/objects/ssl/two");
  await link(page, "Replace the certificate").click();
  await page.getByLabel("Certificate to replace").selectOption("2. RSA");
  await page.getByLabel("Certificate from a file").setInputFiles(renewed.certFile);
  await page.getByLabel("Private key from a file").setInputFiles(renewed.keyFile);
  await button(page, "Review changes").click();
  await see(page.getByRole("list", { name: "Certificates" }), "in 199 days");
  await inspect(page, "replace-certificate");
  await button(page, "Publish").click();
  await see(page, "Published as");
  assert.deepEqual(await stored("ssl/two"), { ...was, certs: [renewed.cert], keys: [renewed.key] });
});

test("Edit as YAML carries a form into the editor", async () => {
  await open("default/add/consumer");
  await fill(page, { Name: "no", Description: markup });
  await button(page, "Edit as YAML").click();
  await see(page, "No problems found in this text");
  const key = (await page.getByRole("textbox", { name: "YAML" }).innerText()).match(/[0-9a-f]{48}/)?.[0];
  await publish(page);
  assert.equal(await newKey(), key);
  assert.equal(((await stored("consumer/no")) as { desc?: string }).desc, markup);
  await assertKept(key);
});

test("no editor opens with an error", async () => {
  for (const kind of Object.keys(kinds)) {
    await open(`default/new?kind=${kind}`);
    await see(page, "No problems found in this text");
  }
  for (const view of ["service", "route", "consumer", "credential"].map((kind) => `add/${kind}`).concat("replace/ssl?id=two")) {
    await open(`default/${view}`);
    await button(page, "Edit as YAML").click();
    await page.getByText("Checking…").waitFor();
    await page.getByText("Checking…").waitFor({ state: "detached" });
    assert.equal(
      await page
        .getByRole("list", { name: "Problems" })
        .getByText(/^Error/)
        .count(),
      0,
      view,
    );
  }
});

test("routes of two services can have one name, and get the ids of a file", async () => {
  const upstream = { nodes: { [muster.echo]: 1 } };
  const services = [
    { name: "east", hosts: ["east.test"], upstream },
    { id: "west", name: "The west", hosts: ["west.test"], upstream },
  ];
  await apply({ services });
  for (const name of ["east", "west"]) {
    await open("default/add/route");
    await fill(page, { Service: name, Name: "admin", Paths: "/billing,/reports" });
    await publish(page);
  }
  const routes = [{ name: "admin", uris: ["/billing", "/reports"] }];
  assert.doesNotMatch(
    await apply({ services: services.map((service) => ({ ...service, routes })) }, "--dry-run"),
    /created|updated/,
  );
});

test("a key is shown if the response to publishing it is lost", async () => {
  await open("default/replace/consumer?id=driver");
  await button(page, "Review changes").click();
  await button(page, "Publish").waitFor();
  await page.route("**/commit", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await button(page, "Publish").click();
  await see(page, "It may have been published");
  await button(page, "Review changes").click();
  await see(page, "Nothing would change");
  await answers(await newKey(), 200);
});

test("a form starts a rollout in a group with a plan", async () => {
  await muster.api("POST", "groups", { id: "staged" });
  await processes.muster(["group", "update", "staged", "--rollout=50%:approve,100%"]);
  muster.simulate(0, "staged", muster.xds, "staged", 2);
  await muster.settled("staged", { synced: 2 });
  await open("staged/add/service");
  await fill(page, { Name: "slow", Nodes: "10.0.0.1" });
  await publish(page, "This only started a rollout");
});

test("people see only the forms that their role allows", async () => {
  const key = (name: string, ...flags: string[]) => processes.muster(["api-key", "create", name, "-g", "default", ...flags]);
  const actions = /^(Add a|New object|Rotate|Revoke|Replace)/;
  const offered = async (page: Page, path: string, want: string[]) => {
    await open(path, page);
    await see(page, path.includes("/objects/") ? "No problems found in this text" : "Changed");
    await eventually(async () =>
      assert.deepEqual(await page.locator("main").getByRole("link", { name: actions }).allInnerTexts(), want),
    );
  };
  const viewer = await profileOf(await key("viewer", "--role=viewer"));
  for (const path of ["", "?kind=consumer", "/objects/service/echo", "/objects/consumer/ann", "/objects/ssl/two"])
    await offered(viewer, `default${path}`, []);
  await open("default/add/service", viewer);
  await see(viewer, "Your role does not allow changes here.");
  assert.equal(await button(viewer, "Review changes").count(), 0);
  await open("default/revoke/credential?id=ann/c", viewer);
  await see(viewer, "You cannot revoke this key");

  const renewer = await profileOf(await key("renewer", "--role=viewer", "--allow=write:ssl"));
  await offered(renewer, "default", ["Add a certificate"]);
  await offered(renewer, "default/objects/ssl/two", ["Replace the certificate"]);
  await offered(renewer, "default/objects/consumer/ann", []);

  const tenant = await profileOf(await key("pay-team", "--role=editor", "--owner=pay"));
  let tellOwners = () => {};
  const ownersKnown = new Promise<void>((resolve) => {
    tellOwners = resolve;
  });
  await tenant.route(/can-i.*owner=pay/, (route) => ownersKnown.then(() => route.continue()));
  await open("default/add/service", tenant);
  await fill(tenant, { Name: "pay", Hosts: "pay.test", Nodes: "127.0.0.1:1" });
  assert.equal(await tenant.locator("main form:invalid").count(), 1);
  tellOwners();
  await tenant.locator("main form:valid").waitFor();
  await publish(tenant);
  await link(tenant, "service/pay").click();
  await link(tenant, "Add a route").click();
  await fill(tenant, { Name: "refunds", Paths: "/refunds" });
  await publish(tenant);
  assert.equal((await processes.muster(["dump", "--owner=pay"])).match(/name: (pay|refunds)/g)?.length, 3);
  await offered(await profileOf(await key("other-team", "--role=editor")), "default/objects/service/pay", []);
});
