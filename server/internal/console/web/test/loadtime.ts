// For the benchmark: loads the overviews of several servers in turn, and prints the times as JSON.
//
//   node loadtime.js SAMPLES ADDRESS KEY [ADDRESS KEY ...]
import { launch, signIn } from "./browser";
import { eventually } from "./processes";

const [samples, ...servers] = process.argv.slice(2);
const browser = await launch();
try {
  const context = await browser.newContext();
  // The times are taken in the page, from the start of the navigation.
  await context.addInitScript(() => {
    new MutationObserver(() => {
      if (!document.querySelector(".stats")) return;
      if (performance.getEntriesByName("groups").length === 0) performance.mark("groups");
      if (!document.querySelector(".loading, [role=alert]")) performance.mark("complete");
    }).observe(document, { childList: true, subtree: true });
  });
  const page = await context.newPage();
  const results = [];
  for (let i = 0; i < servers.length; i += 2) {
    const url = `http://${servers[i]}/console/`;
    await eventually(() => page.goto(url));
    await signIn(page, servers[i + 1] ?? "");
    results.push({ url, groups: [] as number[], complete: [] as number[] });
  }
  for (let sample = 0; sample < Number(samples); sample++) {
    for (const result of results) {
      await page.goto("about:blank");
      await page.goto(result.url);
      for (const mark of ["groups", "complete"] as const) {
        const time = await page.waitForFunction((name) => performance.getEntriesByName(name)[0]?.startTime, mark, {
          polling: 200,
        });
        result[mark].push(Number(await time.jsonValue()));
      }
    }
  }
  console.log(JSON.stringify(results));
} finally {
  await browser.close();
}
