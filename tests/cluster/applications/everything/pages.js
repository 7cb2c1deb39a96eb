/**
 * Usage: node pages.js CLIENT_MODULE BROWSER NAME=URL...
 *
 * Pages in Chromium that reload all the time, and slowly.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';

/** Time from the load of a page to the start of its client. */
const LOAD_MS = 3000;

/** Time for which a page stays after it has connected. */
const STAY_MS = 1500;

/** Port of the pages, in the network namespace of the test. */
const PORT = 9100;

/** The lines wait in the storage, because a page that unloads can't deliver its last ones. */
const PAGE = `<!doctype html><script type="module">
  import { Switchboard } from '/client.js';
  import { follow } from '/report.js';

  const { user, url } = Object.fromEntries(new URLSearchParams(location.search));
  const report = (line) => {
    sessionStorage.lines = (sessionStorage.lines ?? '') + JSON.stringify({ name: user, ...line }) + '\\n';
    if (line.event !== 'push') document.title = 'connected';
  };

  // A resume token works once, so no page reloads between its connect frame and the welcome.
  window.WebSocket = class extends WebSocket {
    send(text) {
      if (JSON.parse(text).type === 'connect') {
        if (document.title === 'leaving') return;
        document.title = 'connecting';
      }
      super.send(text);
    }
  };
  setTimeout(() => follow(new Switchboard(url, { user }), report), ${LOAD_MS});
</script>`;

const [module = '', executablePath = '', ...pages] = process.argv.slice(2);

const scripts = new Map([
  ['/client.js', readFileSync(module)],
  ['/report.js', readFileSync(new URL('report.js', import.meta.url))],
]);
const server = createServer((request, response) => {
  const script = scripts.get(request.url ?? '');
  response.writeHead(200, { 'content-type': script ? 'text/javascript' : 'text/html' }).end(script ?? PAGE);
});
await once(server.listen(PORT, '127.0.0.1'), 'listening');

const args = ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE 10.88.*'];
const browser = await chromium.launch({ executablePath, args });

function takeLines() {
  const lines = sessionStorage.getItem('lines') ?? '';
  sessionStorage.removeItem('lines');
  return lines;
}

function beginLeaving() {
  if (document.title === 'connected') document.title = 'leaving';
  return document.title === 'leaving';
}

/** @param {string} entry */
async function keepReloading(entry) {
  const [, user = '', url = ''] = /^(.*?)=(.*)/.exec(entry) ?? [];
  const page = await browser.newPage();
  // The ledger has the deadlines.
  page.setDefaultTimeout(0);
  await page.goto(`http://127.0.0.1:${PORT}/?${new URLSearchParams({ user, url })}`);

  for (;;) {
    await page.waitForFunction(() => document.title === 'connected', null, { polling: 200 });
    await sleep(STAY_MS);
    await page.waitForFunction(beginLeaving, null, { polling: 20 });
    await page.reload();
    process.stdout.write(await page.evaluate(takeLines));
  }
}

await Promise.all(pages.map(keepReloading));
