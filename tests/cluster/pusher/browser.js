/** Page with Laravel Echo and pusher-js in Chromium, with the authorization route of Laravel. */
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { chromium } from 'playwright-core';
import { cluster, createApp, gateway, listen, service, until } from './cluster.js';

/** @type {Record<string, [string, string]>} */
const FILES = {
  '/': ['text/html', 'page.html'],
  '/pusher.js': ['text/javascript', '../../../node_modules/pusher-js/dist/web/pusher.js'],
  '/echo.js': ['text/javascript', '../../../node_modules/laravel-echo/dist/echo.js'],
};

test('two pages chat through two gateways', async (t) => {
  const app = await createApp();
  const site = createServer(async (request, response) => {
    const [type, file] = FILES[request.url?.split('?')[0] ?? ''] ?? [];
    if (request.url === '/broadcasting/auth') {
      const [form, name] = [new URLSearchParams(await text(request)), String(request.headers['x-user'])];
      const member = { user_id: name, user_info: { name } };
      const answer = service(app).authorizeChannel(form.get('socket_id') ?? '', form.get('channel_name') ?? '', member);
      response.end(JSON.stringify(answer));
    } else {
      response.writeHead(file ? 200 : 404, { 'content-type': type ?? 'text/plain' }).end(file && readFileSync(file));
    }
  });
  const address = await listen(site);
  // No name is resolved, so the browser reaches only the processes of the test.
  const args = ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*', '--disable-quic'];
  const browser = await chromium.launch({ executablePath: process.argv[2], args });
  t.after(() => browser.close());
  const open = async (/** @type {string} */ user, /** @type {number} */ n, /** @type {string} */ broadcaster) => {
    const page = await browser.newPage();
    page.setDefaultTimeout(30 * cluster.second);
    await page.goto(`http://${address}/?${new URLSearchParams({ user, broadcaster, key: app.key, at: gateway(n).clients })}`);
    return { page, lines: () => page.locator('li').allTextContents() };
  };
  const ann = await open('ann', 1, 'pusher');
  await until(ann.lines, ['here ann']);
  const bob = await open('bob', 2, 'reverb');
  await until(bob.lines, ['here ann,bob']);
  await until(ann.lines, ['here ann', 'joining bob']);
  await bob.page.getByRole('button').click();
  await until(async () => (await ann.lines()).at(-1), 'typing bob');
  await service(app).trigger('presence-room', 'App\\Events\\OrderShipped', { n: 1 }, { socket_id: await ann.page.title() });
  await until(bob.lines, ['here ann,bob', 'shipped 1']);
  await bob.page.close();
  await until(ann.lines, ['here ann', 'joining bob', 'typing bob', 'leaving bob']);
});
