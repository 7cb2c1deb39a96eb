/** Library and stock `EventSource` behind proxies that block WebSockets, one for each URL. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, test } from 'node:test';

import { EventSource as NodeEventSource } from 'eventsource';
import { chromium } from 'playwright-core';
import type * as library from 'switchboard-client';

import { ARGS } from './page.js';
import { call, cluster, drain, mint, until } from './service.js';

/** State of one client. */
interface Seen {
  gateway: string;
  pushes: unknown[];
  /** Transport and other facts in words. */
  words: string[];
  isOver: boolean;
}

const server = createServer((request, response) => {
  const isScript = request.url === '/switchboard.js';
  response.setHeader('content-type', isScript ? 'text/javascript' : 'text/html');
  response.end(isScript ? readFileSync('dist/switchboard.js') : '<!doctype html><title>page</title>');
});
await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
const browser = await chromium.launch({ executablePath: cluster.browser, args: ARGS });
const page = await browser.newPage();
await page.goto(`http://127.0.0.1:${String((server.address() as AddressInfo).port)}/`);
await call('message-rules/all', { users: ['*'] }, 'PUT');

after(async () => {
  await browser.close();
  server.close();
});

/** Starts the library with its default transports. Runs in the page. */
async function followByLibrary([url, token, timeout]: readonly [string, string, number]): Promise<Seen> {
  const path = '/switchboard.js';
  const { Switchboard } = (await import(path)) as typeof library;
  const seen: Seen = { gateway: '', pushes: [], words: [], isOver: false };
  const client = new Switchboard(url, { token, timeout, maxReconnectDelay: 1000 });
  client.on('connected', ({ gateway }) => (seen.gateway = gateway));
  client.once('connected', ({ transport }) => seen.words.push(String(transport)));
  client.once('synced', () => seen.words.push('synced'));
  client.on('gap', ({ reason }) => seen.pushes.push(reason));
  client.on('disconnected', () => (seen.isOver = true));
  client.on('push', ({ data, reply }) => {
    seen.pushes.push(data);
    reply('from the page');
  });
  client.subscribe('lobby', { presence: true }).once('members', () => seen.words.push('present'));
  client.connect();
  return seen;
}

/** Starts an `EventSource` without any code for reconnects. Runs in the page, and in Node. */
function followBySource(url: string, Source: new (url: string) => object = EventSource): Seen {
  const seen: Seen = { gateway: '', pushes: [], words: [], isOver: false };
  const source = new Source(url) as EventSource;
  source.onerror = () => (seen.isOver = source.readyState === source.CLOSED);
  source.onmessage = ({ data }) => {
    const frame = JSON.parse(data as string) as { type: string; gateway: string; data: unknown; reason: string };
    if (frame.type === 'welcome') seen.gateway = frame.gateway;
    if (frame.type === 'synced' && !seen.words.length) seen.words.push('synced');
    if (frame.type === 'push' || frame.type === 'gap') seen.pushes.push(frame.data ?? frame.reason);
  };
  return seen;
}

/** Pushes while the client has to change its gateway, and then kicks it. */
async function moveAndKick(user: string, look: () => Seen | Promise<Seen>): Promise<void> {
  const { gateway, pushes } = await look();
  const sent = [...pushes];
  const pushNext = () => call(`users/${user}/push`, { data: sent.push(sent.length + 1), store: true });
  await drain(gateway, () => pushNext().then(async () => (await look()).gateway !== gateway));
  await pushNext();
  await until(async () => (await look()).pushes, sent);
  await call(`users/${user}/disconnect`, {});
  await until(async () => (await look()).isOver, true);
}

for (const [index, url] of cluster.urls.entries()) {
  test(`proxy ${String(index)}: the library falls back, and has frames in both directions`, async () => {
    const user = `library-${String(index)}`;
    const seen = await page.evaluateHandle(followByLibrary, [url, mint(user, 'lobby'), cluster.patienceMs] as const);
    await until(async () => (await seen.jsonValue()).words.sort(), ['present', 'sse', 'synced']);
    const asked = { data: 1, ack: 'client', timeout_ms: Math.min(cluster.patienceMs, 60_000) };
    assert.match(await call(`users/${user}/push`, asked), /from the page/);
    await moveAndKick(user, () => seen.jsonValue());
  });

  const address = (user: string) => `${url.replace(/^ws(.*)ws$/, 'http$1sse')}?token=${mint(user)}`;

  test(`proxy ${String(index)}: the EventSource of Chromium resumes elsewhere, and stops after a kick`, async () => {
    const user = `chromium-${String(index)}`;
    const seen = await page.evaluateHandle(followBySource, address(user));
    await until(async () => (await seen.jsonValue()).words, ['synced']);
    await moveAndKick(user, () => seen.jsonValue());
  });

  test(`proxy ${String(index)}: so does the package eventsource`, async () => {
    const user = `node-${String(index)}`;
    const seen = followBySource(address(user), NodeEventSource);
    await until(() => seen.words, ['synced']);
    await moveAndKick(user, () => seen);
  });
}
