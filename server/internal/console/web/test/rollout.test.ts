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

  await open("groups/default/new");
  await button(page, "Review changes").waitFor();
  await page.getByRole("textbox", { name: "YAML" }).click();
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(route(202));
  await button(page, "Review changes").click();
  await see(page, "starts a rollout with the plan site=2:approve,50%:1h");
  await button(page, "Publish").click();
  await see(page, "Waiting for approval");
  assert.equal(await rows(page, "Gates").locator(".status.warn", { hasText: "too little traffic" }).count(), 3);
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
