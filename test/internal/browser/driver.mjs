// Drives one page of Chromium for package browser. Each line of the standard input is an action, and each line of the
// output is the page after it. The arguments are playwright-core's folder, Chromium, and the rules for host names.
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';

const [library, executablePath, hostRules] = process.argv.slice(2);
const { chromium } = createRequire(import.meta.url)(library);
const browser = await chromium.launch({
  executablePath,
  args: ['--disable-gpu', '--disable-quic', '--no-proxy-server', `--host-resolver-rules=${hostRules}`],
});
const page = await browser.newPage({ ignoreHTTPSErrors: true });
page.setDefaultTimeout(60_000);
let requests = [];
page.on('request', (request) => request.isNavigationRequest() && requests.push(request.url()));

async function submit(fields) {
  for (const [name, value] of Object.entries(fields)) await page.fill(`[name=${name}]`, value);
  const [response] = await Promise.all([page.waitForNavigation(), page.click('[type=submit]')]);
  return response;
}

for await (const line of createInterface({ input: process.stdin })) {
  const { open, fields } = JSON.parse(line);
  requests = [];
  const response = await (open ? page.goto(open) : submit(fields));
  console.log(JSON.stringify({
    url: page.url(),
    status: response.status(),
    text: await page.innerText('body'),
    asksPassword: await page.isVisible('[type=password]'),
    requests,
  }));
}
await browser.close();
