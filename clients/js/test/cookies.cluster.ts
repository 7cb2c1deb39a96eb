/**
 * Pages in Chromium whose visitor has a session cookie for the gateways. The first gateway has the
 * default settings, and the second allows the origin `site`.
 */

import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, test, type TestContext } from 'node:test';

import { chromium } from 'playwright-core';

import { ARGS } from './page.js';
import { cluster } from './service.js';

const [byDefault = assert.fail(), withList = assert.fail()] = cluster.urls.map((url) => new URL(url));
const browser = await chromium.launch({ executablePath: cluster.browser, args: ARGS });
const context = await browser.newContext();
context.setDefaultTimeout(cluster.patienceMs);

for (const { hostname } of [byDefault, withList]) {
  await context.addCookies([{ name: 'session', value: 'of-alice', domain: hostname, path: '/', httpOnly: true, sameSite: 'Strict' }]);
}

after(() => browser.close());

/** Serves a page at another port of a gateway's host, to which even a strict cookie is sent. */
async function serveForeignPage(t: TestContext, { hostname }: URL): Promise<string> {
  const server = createServer((_, response) => response.setHeader('content-type', 'text/html').end('<!doctype html><title>foreign</title>'));
  await new Promise<void>((resolve) => server.listen(0, hostname, resolve));
  t.after(() => {
    server.close().closeAllConnections();
  });
  return `http://${hostname}:${String((server.address() as AddressInfo).port)}/`;
}

/** Connects in each way, and returns the user of each `welcome`, or `refused`. Runs in the page. */
function connectInEachWay(host: string): Promise<string[]> {
  const outcome = (source: WebSocket | EventSource) =>
    new Promise<string>((resolve) => {
      source.onerror = () => { resolve('refused'); };
      source.onmessage = ({ data }: MessageEvent<string>) => {
        const { type, user } = JSON.parse(data) as { type: string; user: string };
        if (type === 'hello' && 'send' in source) source.send('{"type":"connect"}');
        if (type === 'welcome') resolve(user);
        if (type === 'goodbye') resolve('refused');
      };
    }).finally(() => { source.close(); });

  // With a user in the URL, the gateway asks the service before the upgrade.
  return Promise.all([
    outcome(new WebSocket(`ws://${host}/ws`)),
    outcome(new WebSocket(`ws://${host}/ws?user=alice`)),
    outcome(new EventSource(`http://${host}/sse`, { withCredentials: true })),
  ]);
}

async function visit(url: string, { host }: URL): Promise<string[]> {
  const page = await context.newPage();
  await page.goto(url);
  const outcomes = await page.evaluate(connectInEachWay, host);
  await page.close();
  return outcomes;
}

test('a foreign page does not become its visitor, by default or beside a list of origins', async (t) => {
  for (const gateway of [byDefault, withList]) {
    assert.deepEqual(await visit(await serveForeignPage(t, gateway), gateway), ['refused', 'refused', 'refused']);
  }
});

// The browser treats this page like the foreign one, so it has sent the cookie for both.
test('a page of a listed origin does', async () => {
  assert.deepEqual(await visit(cluster.site, withList), ['alice', 'alice', 'alice']);
});

test('a page of the origin of the gateway does', async () => {
  // The error of an unknown route is a document of that origin, like a page behind the same proxy.
  assert.deepEqual(await visit(`http://${byDefault.host}/page`, byDefault), ['alice', 'alice', 'alice']);
});
