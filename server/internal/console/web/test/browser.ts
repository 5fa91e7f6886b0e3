// Chromium, and the checks that apply to every page.
import assert from "node:assert/strict";
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { AxeResults } from "axe-core";
import { type Browser, type BrowserContextOptions, chromium, type Locator, type Page } from "playwright-core";
import { eventually, patience, setting } from "./processes";

export function launch(): Promise<Browser> {
  return chromium.launch({
    executablePath: setting("CHROMIUM"),
    timeout: patience,
    // Playwright already turns background networking off. No name resolves, so nothing leaves the machine.
    args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
  });
}

/** A browser profile. It records script errors, violations of the CSP, and dialogs other than confirmations. */
export async function newProfile(browser: Browser, options: BrowserContextOptions = {}) {
  const context = await browser.newContext({
    viewport: { width: 1360, height: 850 },
    timezoneId: "UTC",
    locale: "en-GB",
    ...options,
  });
  context.setDefaultTimeout(patience);
  const faults: string[] = [];
  context.on("weberror", (error) => faults.push(`${error.error().stack}`));
  context.on("console", (message) => {
    // When a selection is typed over, Chromium itself tries to add a style attribute.
    const harmless = message.text().includes("inline style");
    if (/Content Security Policy|Trusted/.test(message.text()) && !harmless) faults.push(message.text());
  });
  context.on("dialog", (dialog) => {
    if (dialog.type() === "alert") faults.push(`alert: ${dialog.message()}`);
    dialog.accept().catch(() => {});
  });
  return { context, faults };
}

export async function signIn(page: Page, key: string) {
  await page.getByLabel("API key", { exact: true }).fill(key);
  await button(page, "Sign in").click();
  await button(page, "Sign out").waitFor();
}

export const button = (within: Page | Locator, name: string) => within.getByRole("button", { name, exact: true });
export const link = (within: Page | Locator, name: string) => within.getByRole("link", { name, exact: true }).first();
export const rows = (page: Page, table: string) => page.getByRole("table", { name: table, exact: true }).locator("tbody tr");
export const see = (within: Page | Locator, text: string | RegExp) =>
  within.getByText(text).filter({ visible: true }).first().waitFor();

/** Fills fields by their labels. */
export async function fill(page: Page, values: Record<string, string>) {
  for (const [label, value] of Object.entries(values)) await page.getByLabel(label, { exact: true }).fill(value);
}

/** Waits for an error that describes the field with this label. */
export const errorAt = (page: Page, label: string, text: string | RegExp) =>
  eventually(async () => {
    const [id] = (await page.getByLabel(label, { exact: true }).getAttribute("aria-describedby"))?.split(" ") ?? [];
    assert.equal(await page.locator(`.field-error[id="${id}"]`).filter({ hasText: text }).count(), 1, `${label}: ${text}`);
  });

/** Reviews a form or a text, publishes it, and waits for the outcome. */
export async function publish(page: Page, outcome = "Published as") {
  await button(page, "Review changes").click();
  await button(page, "Publish").click();
  await see(page, outcome);
}

/** Returns the text to copy that has this label. */
export const commandIn = (page: Page, label: string) => page.getByRole("figure", { name: label }).locator("code").innerText();

const axe = readFileSync(new URL("../node_modules/axe-core/axe.min.js", import.meta.url), "utf8");

/** Checks a page's accessibility and width, and takes its screenshot. */
export async function inspect(page: Page, name: string, fullPage = true) {
  await page.getByText("Loading…").first().waitFor({ state: "hidden" });
  await page.mouse.move(0, 0);
  const dir = setting("SCREENSHOTS");
  mkdirSync(dir, { recursive: true });
  await page.screenshot({ path: join(dir, `${name}.png`), fullPage });

  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe);
  const { violations }: AxeResults = await page.evaluate("axe.run({ resultTypes: ['violations'] })");
  const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
  assert.deepEqual(
    serious.flatMap(({ id, nodes }) => nodes.map((node) => `${name}: ${id}: ${node.html}: ${node.failureSummary}`)),
    [],
  );
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is wider than the window`);
}
