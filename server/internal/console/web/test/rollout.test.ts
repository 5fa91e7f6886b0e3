// Rollouts on the four gateways of `muster dev`, with real requests.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, inspect, launch, link, newProfile, rows, see, signIn } from "./browser";
import { eventually, freeOffset, Processes, setting } from "./processes";

/** Above the ports of pages.test.ts, and below those that the system assigns. */
const shift = 12_000;
const gateways = [0, 1, 2, 3];

const processes = new Processes();
let browser: Browser;
let profile: Awaited<ReturnType<typeof newProfile>>;
let page: Page;
let offset: number;

const open = (path: string, on = page) => on.goto(`http://127.0.0.1:${7443 + offset}/console/${path}`);
const tab = (name: string) => link(page.getByRole("navigation", { name: "Group" }), name).click();
const route = (status: number) =>
  `routes: [{id: hello, name: hello, uris: [/echo/hello], plugins: {mocking: {response_status: ${status}, response_example: hi}}}]`;

/** Sends a request to each gateway, and returns the statuses. */
const request = () =>
  Promise.all(
    gateways.map(async (n) => {
      const response = await fetch(`http://127.0.0.1:${9080 + n + offset}/echo/hello`);
      await response.text();
      return response.status;
    }),
  );

before(async () => {
  const ports = [7443, 7943, 7180, ...gateways.flatMap((n) => [9080 + n, 9443 + n, 7085 + n])];
  offset = shift + (await freeOffset(ports.map((port) => port + shift)));
  const dev = processes.start(setting("MUSTER"), "dev", "--data-dir=dev", "--gateways=4", `--listen-offset=${offset}`);
  const signInLink = await dev.printed(/http:\S+#link=\S+(?=\n)/);
  Object.assign(processes.env, {
    MUSTER_ADDR: `127.0.0.1:${7443 + offset}`,
    MUSTER_API_KEY: readFileSync(join(processes.dir, "dev/api-key"), "utf8").trim(),
  });
  await processes.muster(["wait", "--min-data-planes=4"]);
  browser = await launch();
  profile = await newProfile(browser);
  page = await profile.context.newPage();
  await page.goto(signInLink);
  await see(page, "Live");
});
afterEach(() => assert.deepEqual(profile.faults.splice(0), []));
after(async () => {
  await browser?.close();
  await processes.stop();
});

test("the group's plan stages a change, which an editor steers and a viewer watches", async () => {
  await open("groups/default/rollout");
  await see(page, "No rollout yet");
  await link(page, "settings").click();
  await page.getByLabel("Rollout plan").fill("site=2:approve,50%:1h");
  await button(page, "Save").click();
  await see(page, "The settings are saved");
  await see(page, "the plan does not stage writes through the APISIX");

  await open("groups/default/new");
  await button(page, "Review changes").waitFor();
  await page.getByRole("textbox", { name: "YAML" }).click();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(route(202));
  await button(page, "Review changes").click();
  await see(page, "starts a rollout with the plan site=2:approve,50%:1h");
  await button(page, "Publish").click();
  await see(page, "Waiting for approval");
  assert.equal(await rows(page, "Gates").locator(".status.warn", { hasText: "too little traffic" }).count(), 5);
  await see(page, "No requests were reported");
  await eventually(async () => assert.deepEqual(await request(), [200, 202, 200, 200]));

  const viewer = await newProfile(browser);
  const watching = await viewer.context.newPage();
  await open("", watching);
  await signIn(watching, await processes.muster(["api-key", "create", "support", "--role=viewer", "-g", "default"]));
  await link(watching, "rollout running, step 1 of 2").click();
  await see(watching, "Waiting for approval");

  await tab("Data planes");
  await see(rows(page, "Data planes").filter({ hasText: "site=2" }), "candidate");
  await see(rows(page, "Data planes").filter({ hasText: "site=1" }), "stable");
  await open("groups/default/trace?url=http://any.test/");
  await see(page, "This is the candidate of rollout 2");
  await link(page, "Stable").click();
  await see(page, "This is the stable side of rollout 2");
  assert.match(await processes.shell(await page.getByRole("figure").locator("code").innerText()), /stable side of rollout 2/);
  await open("groups/default/history/rollback?to=1");
  await see(page, "This also aborts rollout 2");

  await tab("Rollout");
  await button(page, "Pause").click();
  await see(watching, "Rollout 2 is paused");
  assert.equal(await watching.getByRole("button", { name: /Resume|Approve|Abort/ }).count(), 0);
  await viewer.context.close();
  await button(page, "Resume").click();
  await button(page, "Pause").waitFor();
  await button(page, "Approve step 1").click();
  await see(page, "is running, at step 2 of 2");
  await page.getByLabel("Reason").fill("not today");
  await button(page, "Abort").click();
  await see(page, /Rollout 2 aborted in r\d+/);
  await tab("History");
  await see(rows(page, "Revisions").filter({ hasText: "Rollout 2 aborted" }), "not today");
});

test("the chart shows the cohort's errors, and the history why the rollout reverted itself", async () => {
  const apply = (plan: string) => processes.muster(["apply", "-", "-m", "Add a greeting", "--rollout", plan], route(500));
  const whileRequesting = (check: () => Promise<boolean>) =>
    eventually(async () => {
      for (let n = 0; n < 5; n++) await request();
      assert.ok(await check());
    });

  // Without its gate, the rollout stays until the chart has the errors.
  await apply("site=1:approve,50%:5m;errors=off,latency=90%");
  await eventually(async () => assert.deepEqual(await request(), [500, 200, 200, 200]));
  await open("groups/default/rollout");
  await whileRequesting(() => page.getByRole("img", { name: /^Failed requests: cohort [1-9][\d.]* %, rest 0 %$/ }).isVisible());
  await whileRequesting(async () => (await page.locator('.line.cohort[d*="L"]').count()) === 3);
  await see(rows(page, "Staged objects"), /measured.*The outcomes of its requests/s);
  await see(rows(page, "Gates").filter({ hasText: "Failing dependencies" }), "0 of 1 data plane");
  await inspect(page, "rollout");
  await button(page, "Switch between light and dark").click();
  await page.setViewportSize({ width: 390, height: 800 });
  await inspect(page, "rollout-dark-narrow");
  await page.setViewportSize({ width: 1360, height: 850 });
  await processes.muster(["rollout", "abort"]);

  await apply("site=1:approve");
  await whileRequesting(() => page.getByText(/Rollout \d+ reverted in/).isVisible());
  await see(rows(page, "Gates").first(), "fail");
  await page.getByRole("img", { name: /^Failed requests: cohort [1-9]/ }).waitFor();
  await inspect(page, "rollout-reverted");
  await tab("History");
  await see(rows(page, "Revisions").filter({ hasText: /Rollout \d+ reverted/ }), "gate errors failed");
  await inspect(page, "rollout-history");
  await link(page, "Overview").click();
  await see(rows(page, "Groups"), "rollout reverted");
});

test("an emergency fix aborts the rollout that stages its object, or skips the group's plan", async () => {
  const serves = (statuses: number[]) => eventually(async () => assert.deepEqual(await request(), statuses));
  const emergency = page.getByLabel("Emergency fix");
  async function review(status: number) {
    await page.getByRole("textbox", { name: "YAML" }).click();
    await page.keyboard.press("ControlOrMeta+a");
    await page.keyboard.insertText(route(status));
    await button(page, "Review changes").click();
  }
  await processes.muster(["group", "update", "default", "--rollout", "site=2:approve"]);
  await processes.muster(["apply", "-", "--now"], route(201));
  await open("groups/default/objects/route/hello");
  await review(202);
  await button(page, "Publish").click();
  await see(page, "This only started a rollout");
  await see(page, "Only the cohort has this version");
  await serves([201, 202, 201, 201]);

  await review(203);
  await see(page, /is staged in rollout \d+/);
  await emergency.check();
  await see(page, /This aborts rollout \d+/);
  await inspect(page, "rollout-emergency");
  await serves([201, 202, 201, 201]);

  // A rollout that the review did not name is not aborted.
  await processes.muster(["rollout", "abort"]);
  await processes.muster(["apply", "-"], route(202).replaceAll("hello", "other"));
  await page.getByRole("button", { name: /^Keep my text/ }).click();
  await emergency.check();
  await see(page, /This aborts rollout \d+/);
  await processes.muster(["rollout", "abort"]);
  await processes.muster(["apply", "-"], route(202).replaceAll("hello", "third"));
  await button(page, "Publish").click();
  await see(page, "Somebody changed the group after your review");
  await button(page, "Publish").click();
  await see(page, "Published as");
  await serves([203, 203, 203, 203]);
  assert.match(await processes.muster(["rollout", "status", "-o", "json"]), /ABORTED/i);

  // The fix may also be of the staged object itself.
  await review(202);
  await button(page, "Publish").click();
  await serves([203, 202, 203, 203]);
  await see(page, "Only the cohort has this version");
  await review(200);
  await emergency.check();
  await button(page, "Publish").click();
  await serves([200, 200, 200, 200]);
  await see(page, "Published as");

  await review(201);
  await see(page, "starts a rollout with the plan");
  await emergency.check();
  await see(page, "reaches 4 connected data planes");
  await button(page, "Publish").click();
  await serves([201, 201, 201, 201]);
});

test("a change that was reviewed as a rollout is not published to all because another has started", async () => {
  await open("groups/default/objects/route/hello");
  await page.getByRole("textbox", { name: "YAML" }).click();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(route(500));
  await button(page, "Review changes").click();
  await see(page, "starts a rollout with the plan");
  await processes.muster(["apply", "-"], route(202).replaceAll("hello", "other"));
  await button(page, "Publish").click();
  await see(page, /rollout \d+ is still running/);
  assert.deepEqual(await request(), [201, 201, 201, 201]);
});

test("a rollout's author may abort it, and nothing else", async () => {
  await processes.muster(["rollout", "abort"]);
  const key = await processes.muster(["api-key", "create", "ci", "--role=viewer", "--allow=write:route", "-g", "default"]);
  await processes.shell(`echo '${route(204)}' | MUSTER_API_KEY=${key.trim()} muster apply -`);
  const author = await newProfile(browser);
  const own = await author.context.newPage();
  await open("groups/default/objects/route/hello", own);
  await signIn(own, key);
  await see(own, "Publishing it again replaces your rollout");
  await link(own, "Show the rollout").click();
  await button(own, "Abort").waitFor();
  assert.equal(await own.getByRole("button", { name: /Pause|Approve/ }).count(), 0);
  await button(own, "Abort").click();
  await see(own, /aborted in r\d+\W.*Requested by ci/);
  assert.deepEqual(author.faults, []);
  await author.context.close();
});

test("the page advises an abort while the cohort looks worse", async () => {
  const ban = "global_rules: {ip-restriction: {blacklist: [127.0.0.0/8]}}";
  await processes.muster(["apply", "-", "--owner=platform", "--rollout", "site=1:1h"], ban);
  await open("groups/default/rollout");
  await eventually(async () => {
    for (let n = 0; n < 5; n++) await request();
    assert.ok(await page.getByText("Abort the rollout, unless that is intended").isVisible());
  });
  await see(rows(page, "Steps").first(), "looks worse");
  await see(page, "platform, whose grant an approval needs");
  assert.equal(await page.getByText("This step needs an approval").count(), 0);
  assert.equal(await page.locator("button.primary", { hasText: "Approve" }).count(), 0);
  await inspect(page, "rollout-worse");
  await link(page, "Overview").click();
  await link(page, "rollout looks worse, step 1 of 1").click();
  await button(page, "Abort").click();
  await eventually(async () => assert.deepEqual(await request(), [201, 201, 201, 201]));
});

test("the page shows the count before a step, holds, deadlines and replacements", async () => {
  const plan = { text: "25%:1m", steps: [{ percent: 25, hold: "60s" }] };
  const running = { id: "900", state: "ROLLOUT_STATE_RUNNING", author: "ci", plan };
  const replaced = { ...running, id: "800", state: "ROLLOUT_STATE_ABORTED", ended_revision: "900" };
  const deadline = new Date(Date.now() + 5.5 * 3_600_000).toISOString();
  let status: object = { rollout: { ...running, deadline }, progress: { status: "counting requests", rest: 4 } };
  const revisions = [
    { revision: "901", rollout: { action: "ROLLOUT_ACTION_HOLD", rollout: running } },
    { revision: "900", rollout: { action: "ROLLOUT_ACTION_START", rollout: running, replaced } },
  ];
  await page.route(/\/v1\/groups\/default\/rollout/, (route) => route.fulfill({ json: status }));
  await page.route("**/revisions?*", (route) => route.fulfill({ json: { revisions } }));
  await page.route("**/diff?*", (route) => route.fulfill({ json: {} }));
  await open("groups/default/rollout");
  await see(page, "The traffic before the first step is being counted");
  await see(page, /in 5 h.*it reverts unless/);
  await link(page, "Rollout 800").waitFor();

  const gates = [
    { name: "refused", result: "needs approval", route: "*", cohort_share: 0.5, cohort_requests: "200", rest_requests: "600" },
    { name: "volume", result: "fail", route: "hello", cohort_share: 1, cohort_requests: "150", rest_requests: "600" },
  ];
  status = {
    rollout: { ...running, cohort: ["gateway-1"], held: "route hello lost key-auth" },
    progress: { status: "waiting for approval", waits_for_approval: true, gates },
  };
  await see(page, /This step needs an approval. Route hello lost key-auth/);
  await see(rows(page, "Steps").first(), "needs approval");
  await see(rows(page, "Gates").filter({ hasText: "Other refusals" }), "needs approval");
  await see(rows(page, "Gates").filter({ hasText: "Missing requests" }), "100.0 % of 150 missing");

  status = { rollout: replaced };
  await link(page, "Rollout 800").click();
  await link(page, "Rollout 900").waitFor();
  await tab("History");
  await see(page, "Rollout 900 held for approval at step 1 of 1");
  await see(page, "Rollout 900 started, and replaced rollout 800");
  await page.unrouteAll();
});
