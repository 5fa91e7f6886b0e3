// Completion, help and the catalogue of plugins.
import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see } from "./browser";
import { type Fixture, markup, startDev } from "./fixture";
import { Processes } from "./processes";

const processes = new Processes();
let browser: Browser;
let muster: Fixture;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;

const editor = () => page.getByRole("textbox", { name: "YAML" });
const text = async () => (await editor().locator(".cm-line").allTextContents()).join("\n");
const offered = () => page.locator(".cm-completionLabel").allTextContents();
const dialog = () => page.getByRole("dialog", { name: "Add a plugin" });

async function openEditor(group = "default") {
  await page.goto(`${muster.origin}/console/groups/${group}/new`);
  await page.locator("button:enabled", { hasText: "Add a plugin…" }).waitFor();
}

/** Replaces the text, and leaves the cursor at its ¦. */
async function write(marked: string) {
  const [head = "", tail = ""] = marked.split("¦");
  await editor().focus();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(head + tail);
  await page.keyboard.press("Escape");
  for (const _ of tail) await page.keyboard.press("ArrowLeft");
}

/** Accepts the completion that is selected. CodeMirror ignores keys for 75 ms after its list opens. */
async function accept(label: string) {
  await page.locator("[role=option][aria-selected] .cm-completionLabel").getByText(label, { exact: true }).waitFor();
  await page.waitForTimeout(100);
  await page.keyboard.press("Enter");
}

before(async () => {
  [muster, browser] = await Promise.all([startDev(processes), launch()]);
  profile = await newProfile(browser, { viewport: { width: 1440, height: 850 } });
  page = await profile.context.newPage();
  await page.goto(muster.link);
  await see(page, "Live");
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("the editor offers what belongs at the cursor", async () => {
  await openEditor();
  const route = "routes:\n  - name: a\n";
  const cases: [text: string, has: string[], lacks: string[]][] = [
    ["¦", ["services", "global_rules", "settings"], ["name"]],
    [`${route}    ¦`, ["uris", "plugins"], ["name", "create_time", "wide_priority", "services"]],
    [`${route}    ¦\n    uri: /a\n`, ["hosts"], ["uris"]],
    [`${route}  - ¦`, ["name"], []],
    [`${route}¦`, ["services"], ["routes", "uris"]],
    ["services:\n- routes:\n  - time¦", ["timeout"], []],
    ["upstreams:\n  - d¦", ["desc", "discovery_type"], ["create_time"]],
    [`${route}    upstream: &shared\n      type: ¦`, ["roundrobin", "chash"], ["http"]],
    [`${route}    methods:\n      - GET\n      - ¦`, ["POST"], ["name"]],
    [`${route}    methods: [GET, ¦]`, ["POST"], []],
    [`${route}    plugins:\n      cors: {}\n      ¦`, ["key-auth", "limit-count"], ["cors", "acl"]],
    [`${route}    plugins:\n      limit-count:\n        count: 1\n        ¦`, ["time_window", "_meta"], ["count"]],
    [`${route}    plugins: {limit-count: {count: 1, ¦}}`, ["time_window"], ["count"]],
    [`${route}    plugins: {limit-count: {count: 1, ¦`, ["time_window"], ["count"]],
    [`${route}    plugins: {limit-count: {policy: ¦}}`, ["local", "redis"], []],
    [`${route}    plugins: {\n      cors: {},\n      ¦\n    }`, ["csrf"], ["cors"]],
    [`${route}    plugins:\n      traffic-split:\n        rules:\n          - ¦`, ["weighted_upstreams"], []],
    ['{"routes": [{"plugins": {"key-auth": {"¦": true}}}]}', ["hide_credentials"], ["key"]],
    ["consumers:\n  - credentials:\n      - type: ¦", ["key-auth"], ["cors"]],
    ["credentials:\n  - type: basic-auth\n    config:\n      ¦", ["password"], ["key", "hide_credentials"]],
    ["stream_routes: [{plugins: {¦}}]", ["ip-restriction"], ["cors"]],
    ["global_rules:\n  ¦", ["cors"], ["mocking"]],
    ["global_rules:\n  - plugins:\n      ¦", ["cors"], ["mocking"]],
  ];
  for (const [marked, has, lacks] of cases) {
    await write(marked);
    await page.keyboard.press("Control+Space");
    await page
      .getByRole("option")
      .first()
      .waitFor({ timeout: 10_000 })
      .catch(() => assert.fail(`nothing is offered in ${marked}`));
    const labels = await offered();
    assert.deepEqual(
      [has.filter((label) => !labels.includes(label)), lacks.filter((label) => labels.includes(label))],
      [[], []],
      marked,
    );
  }
});

test("a route is written with the keyboard alone", async () => {
  await openEditor();
  await write("routes:\n  - name: a\n    service_id: b\n    uris: [/a]\n    ¦");
  await page.keyboard.type("plugins");
  await accept("plugins");
  await page.keyboard.type("limit-cou");
  await see(page.locator(".cm-completionInfo"), "Needs an agent");
  await accept("limit-count");
  await page.keyboard.type("polic");
  await accept("policy");
  await page.getByRole("option", { name: "redis", exact: true }).waitFor();
  await see(page.locator(".cm-completionInfo"), "Default");
  await inspect(page, "completion");
  await page.keyboard.type("loc");
  await accept("local");
  assert.match(await text(), /\n {4}plugins:\n {6}limit-count:\n {8}policy: local$/);

  await write("routes: [{name: a, ¦}]");
  await page.keyboard.type("meth");
  await accept("methods");
  await page.keyboard.type("PO");
  await accept("POST");
  assert.equal(await text(), "routes: [{name: a, methods: [POST]}]");

  await page.keyboard.press("Tab");
  assert.equal(await editor().evaluate((element) => element.matches(":focus")), false);
});

test("the help under the pointer is that of the command line", async () => {
  await openEditor();
  await write("routes:\n  - uri: /a\n    plugins: {cors: {max_age: 5}}\n¦");
  const explained = JSON.parse(await processes.muster(["explain", "route.uris", "-o", "json"]));
  const cors = JSON.parse(await processes.muster(["plugin", "show", "cors", "-o", "json"]));
  const maxAge = cors.places[0].fields.find(({ name }: { name: string }) => name === "max_age");
  for (const [key, help] of Object.entries({ uri: explained.text, max_age: maxAge.text, cors: cors.text })) {
    await page.mouse.move(0, 0);
    await editor().getByText(key, { exact: true }).hover();
    await see(page.locator(".cm-tooltip-hover"), help.slice(0, 30));
  }
});

test("a plugin is inserted into the object at the cursor, and one undo takes it back", async () => {
  await openEditor();
  const route = "routes:\n  - name: a\n    service_id: s\n    uris: [/a]";
  const service = "services:\n  - name: s\n    upstream: {nodes: []}";
  const nested = "\n    routes:\n      - name: a\n        uris: [/a]";
  const gzip = (indent: number) => `\n${" ".repeat(indent)}gzip:\n${" ".repeat(indent)}  comp_level: 5`;
  const cases: [before: string, after: string][] = [
    [`¦${route} # note\n`, `${route} # note\n    plugins:${gzip(6)}\n`],
    [`${route}\n    plugins:¦\n    desc: d`, `${route}\n    plugins:${gzip(6)}\n    desc: d`],
    [`${route}\n    plugins:\n        cors:\n    desc: d¦`, `${route}\n    plugins:\n        cors:${gzip(8)}\n    desc: d`],
    [`${route}\n    plugins: {}¦`, `${route}\n    plugins: {gzip: {comp_level: 5}}`],
    [`${route}\n    plugins: {cors: {}}¦`, `${route}\n    plugins: {cors: {}, gzip: {comp_level: 5}}`],
    [`${route}\n    desc: |\n      text\n¦`, `${route}\n    desc: |\n      text\n    plugins:${gzip(6)}\n`],
    [`${service}${nested}¦`, `${service}${nested}\n        plugins:${gzip(10)}`],
    [`${service}¦${nested}`, `${service}${nested}\n    plugins:${gzip(6)}`],
    ["routes: [{uri: /a, service_id: s¦}]", "routes: [{uri: /a, service_id: s, plugins: {gzip: {comp_level: 5}}}]"],
    ["global_rules:\n  cors: {}¦", `global_rules:\n  cors: {}${gzip(2)}`],
  ];
  for (const [marked, want] of cases) {
    await write(marked);
    await button(page, "Add a plugin…").click();
    await page.keyboard.type("gzip");
    await button(dialog(), "Insert gzip").click();
    assert.equal(await text(), want);
    assert.ok((await muster.api("POST", "groups/default/check-text", { text: want })).changes, want);
    await page.keyboard.press("ControlOrMeta+z");
    assert.equal(await text(), marked.replace("¦", ""));
  }
});

test("plugins that an object shares through an anchor are not replaced", async () => {
  await openEditor();
  await write(
    "x-base: &base {plugins: &auth {key-auth: {}}}\nroutes:\n  - {name: a, plugins: *auth}\n  - name: b\n    <<: *base¦",
  );
  await button(page, "Add a plugin…").click();
  assert.deepEqual(await dialog().getByRole("option").allTextContents(), ["All requests, as a global rule", "Plugin metadata"]);
});

test("every plugin's example passes the server's check as it is inserted", async () => {
  await openEditor();
  const { plugins } = await muster.api("GET", "groups/default/schema");
  assert.equal(plugins.length, JSON.parse(await processes.muster(["plugin", "list", "-o", "json"])).length);
  await write("routes:\n  - name: a\n    service_id: s\n    uris: [/a]¦");
  for (const { name } of plugins) {
    await button(page, "Add a plugin…").dispatchEvent("click");
    await button(dialog(), `Insert ${name}`).dispatchEvent("click");
    const inserted = await text();
    const { changes, problems } = await muster.api("POST", "groups/default/check-text", { text: inserted });
    assert.ok(changes?.[0].put.route.plugins[name], inserted + JSON.stringify(problems));
    await page.keyboard.press("ControlOrMeta+z");
  }
});

test("the catalogue finds a plugin by what it does", async () => {
  await link(page, "Plugins").click();
  await see(page, "api-breaker");
  await inspect(page, "plugins");
  await page.getByLabel("Search plugins").fill("open policy agent");
  await page.getByText("api-breaker").waitFor({ state: "hidden" });
  await see(page, "needs an agent");
  await page.getByText("opa", { exact: true }).click();
  await see(rows(page, "Fields of opa on a service").filter({ hasText: /^policy/ }), "required");
  assert.match((await link(page, "opa in the manual").getAttribute("href")) ?? "", /docs\/reference\/plugins.md#opa$/);
  await inspect(page, "plugin");
  await page.setViewportSize({ width: 390, height: 800 });
  await inspect(page, "plugin-narrow");

  await page.emulateMedia({ colorScheme: "dark" });
  await openEditor();
  await inspect(page, "editor-narrow-dark");
  await button(page, "Add a plugin…").click();
  await inspect(page, "add-plugin-narrow-dark");
  await page.setViewportSize({ width: 1440, height: 850 });
  await page.keyboard.type("limit");
  await dialog().getByText("limit-req", { exact: true }).click();
  await inspect(page, "add-plugin-dark");
});

test("code is shown as text with its lines, and its problems have theirs", async () => {
  await page.emulateMedia({ colorScheme: "light" });
  await openEditor();
  const file = (last: string) => `custom_plugins:\n  - name: own\n    source: |\n      -- ${markup}\n\n      ${last}\n`;
  await write(file("return = 1"));
  await see(page, "Error in line 6");

  const source = (priority: number) => `-- ${markup}\n\nreturn {priority = ${priority}, access = function() return 204 end}\n`;
  const plugins = { own: {}, "serverless-post-function": { functions: ["return function()\nend"] } };
  await muster.apply("default", { custom_plugins: [{ name: "own", source: source(1) }] }, "", "dev");
  await muster.apply("default", { routes: [{ id: "coded", uri: "/coded", plugins }] }, "", "dev");

  const lines = (path: string) => page.getByRole("list", { name: `Lines of ${path}` }).getByRole("listitem");
  await page.goto(`${muster.origin}/console/groups/default?kind=custom_plugin`);
  await see(rows(page, "Objects"), "access");
  await link(page, "own").click();
  await lines("source").first().waitFor();
  assert.deepEqual(await lines("source").allTextContents(), source(1).split("\n").slice(0, 3));
  await inspect(page, "custom-plugin");
  await write(file("return {priority = 2, access = function() return 204 end}"));
  await button(page, "Review changes").click();
  await see(page.locator(".diff ins"), "priority = 2");
  await button(page, "Reset").click();

  await link(page, "route/coded").click();
  await see(lines("plugins.serverless-post-function.functions[0]").nth(1), "end");
});

test("the group's custom plugins are offered with their fields, as soon as they are published", async () => {
  await muster.api("POST", "groups", { id: "custom" });
  await openEditor("custom");
  const source = `local node = {type = "object", properties = {next = {["$ref"] = "#/definitions/node"}, leaf = {type = "boolean"}}}
    return {priority = 1, access = function() end, schema = {
      type = "object", required = {"mode"}, definitions = {node = node},
      properties = {
        mode = {type = "string", enum = {"strict", "lax"}, description = [[${markup}]]},
        scope = {type = "string", default = os.getenv("SCOPE")},
        ["a: b"] = {type = "integer"},
        tree = {["$ref"] = "#/definitions/node"},
      }}}`;
  const custom_plugins = [
    { name: "tenant-check", desc: markup, source, env: { SCOPE: "a-secret-scope" } },
    { name: "tenant-library", source: "return {}" },
  ];
  const loaded = page.waitForResponse(
    async (response) => /\/schema/.test(response.url()) && /tenant-check/.test(await response.text()),
  );
  await muster.apply("custom", { custom_plugins }, "", "dev");
  assert.doesNotMatch(await (await loaded).text(), /a-secret-scope|local node|tenant-library/);

  const route = "routes:\n  - id: a\n    uri: /a\n    upstream: {nodes: []}\n";
  await write(`${route}    plugins:\n      ¦`);
  await page.keyboard.type("tenant-c");
  await accept("tenant-check");
  await accept("mode");
  await accept("strict");
  await page.keyboard.press("Enter");
  await page.keyboard.press("Control+Space");
  await page.locator(".cm-completionLabel").getByText("tree").waitFor();
  assert.deepEqual(await offered(), ["a: b", "scope", "tree", "_meta"]);
  await accept("a: b");
  await page.keyboard.type("1");
  assert.match(await text(), /tenant-check:\n {8}mode: strict\n {8}"a: b": 1$/);

  await write(`${route}¦`);
  await button(page, "Add a plugin…").click();
  await page.keyboard.type("tenant-");
  await button(dialog(), "Insert tenant-check").click();
  await button(page, "Review changes").click();
  await button(page, "Publish").click();
  await see(page, "Changes from r1 to r2");

  await link(page, "Plugins").click();
  await page.getByLabel("Search plugins").fill("tenant-check");
  await page.getByText("api-breaker").waitFor({ state: "hidden" });
  await page.getByText("tenant-check", { exact: true }).click();
  await see(page.getByRole("table"), "tree.leaf");
  await see(page.getByRole("table"), markup);
  await inspect(page, "custom-plugin-fields");
  const again = page.waitForResponse(/\/schema\?known_version/);
  await muster.apply("custom", { routes: [{ id: "a", uri: "/b", upstream: { nodes: [] } }] }, "", "dev");
  assert.deepEqual(Object.keys(await (await again).json()), ["version"]);
  await see(page.getByRole("table"), "tree.leaf");
  assert.equal(await page.locator("#injected").count(), 0);
});
