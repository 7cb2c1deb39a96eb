/** Hooks with the development build of React, in Chromium, with real gateways. */

import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, test, type TestContext } from 'node:test';

import { buildSync } from 'esbuild';
import { chromium, type Page } from 'playwright-core';
import { Switchboard } from 'switchboard-client';
import { WebSocket } from 'ws';

import type { AppProps } from './app.js';
import { ARGS } from './page.js';
import { call, callUser, cluster, mint, sign, until } from './service.js';
import { transports } from './transport.js';

const define = { 'process.env.NODE_ENV': '"development"' };
const [script] = buildSync({ entryPoints: ['test/app.tsx'], bundle: true, write: false, define }).outputFiles;
const server = createServer((request, response) => {
  const isScript = request.url === '/app.js';
  response.setHeader('content-type', isScript ? 'text/javascript' : 'text/html');
  response.end(isScript ? script?.text : '<!doctype html><title>app</title><body><script src="/app.js"></script>');
});
await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
const browser = await chromium.launch({ executablePath: cluster.browser, args: ARGS });
const context = await browser.newContext();
context.setDefaultTimeout(cluster.patienceMs);

after(async () => {
  await browser.close();
  server.close();
});

const tokens = { gina: mint('gina', 'lobby', 'room:*', 'log'), iris: mint('iris', 'lobby', 'room:*'), hugo: mint('hugo', 'lobby') };

function render(page: Page, user: keyof typeof tokens, panels: AppProps['panels'] = {}, history?: AppProps['history']): Promise<void> {
  const props = { urls: cluster.urls, token: tokens[user], transports, panels, history };
  return page.evaluate((given) => {
    globalThis.render(given);
  }, props);
}

const shows = (page: Page, ...lines: string[]) => until(() => page.locator('p').allTextContents(), lines);

test('components share topics, and follow a reload, a second tab and another login', async () => {
  const complaints: string[] = [];
  context.on('weberror', (error) => complaints.push(error.error().message));
  context.on('console', (message) => message.type() === 'error' && complaints.push(message.text()));
  const page = await context.newPage();
  let sockets = 0;
  page.on('websocket', () => (sockets += 1));
  page.on('request', (request) => (sockets += Number(request.url().includes('/sse?'))));
  await page.goto(`http://127.0.0.1:${String((server.address() as AddressInfo).port)}/`);

  await render(page, 'gina', { one: 'room:1' });
  await shows(page, 'connected gina', 'subscribed load');
  await render(page, 'gina', { one: 'room:1', two: 'room:1', none: null, secret: 'secret' });
  await shows(page, 'connected gina', 'subscribed load', 'subscribed load', 'unsubscribed', 'forbidden');
  await call('topics/room:1/push', { data: 'a' });
  await shows(page, 'connected gina', 'subscribed load a', 'subscribed load a', 'unsubscribed', 'forbidden');
  await render(page, 'gina', { one: 'room:1', two: 'room:2' });
  await shows(page, 'connected gina', 'subscribed load a', 'subscribed load a load');
  await call('topics/room:1/push', { data: 'b' });
  await call('users/gina/push', { data: 'c' });
  await shows(page, 'connected gina c', 'subscribed load a b', 'subscribed load a load');
  assert.equal(sockets, 1);

  await page.reload();
  await call('topics/room:1/push', { data: 'd' });
  await render(page, 'gina');
  await shows(page, 'connected gina');
  await render(page, 'gina', { one: 'room:1' });
  await shows(page, 'connected gina', 'subscribed d load');

  // A page that is opened in this way gets a copy of the storage, as a duplicated tab does.
  const [copy] = await Promise.all([page.waitForEvent('popup'), page.evaluate(() => void open('/'))]);
  await copy.waitForFunction(() => 'render' in globalThis);
  await render(copy, 'gina');
  await shows(copy, 'connected gina');
  await call('users/gina/push', { data: 'e' });
  await shows(copy, 'connected gina e');
  await render(copy, 'hugo');
  await shows(copy, 'connected gina,hugo');
  await call('users/gina/push', { data: 'f' });
  await call('users/hugo/push', { data: 'g' });
  await shows(copy, 'connected gina,hugo g');
  await shows(page, 'connected gina,hugo e f', 'subscribed d load');

  // A new option repeats nothing, and a component that mounts again gets `last` again.
  await copy.close();
  await call('message-rules/log', { topics: ['log'] }, 'PUT');
  for (const data of [1, 2, 3]) await call('topics/log/push', { data });
  const showsHistory = (line: string) => until(() => page.locator('p').last().textContent(), line);
  await render(page, 'gina', {}, { topic: 'log', presence: false });
  await showsHistory('0 here 2 3');
  await render(page, 'gina', {}, { topic: 'log', presence: true });
  await call('topics/log/push', { data: 4 });
  await showsHistory('1 here 2 3 4');
  await render(page, 'gina');
  await until(() => page.locator('p').count(), 1);
  await render(page, 'gina', {}, { topic: 'log', presence: false });
  await showsHistory('0 here 3 4');
  assert.deepEqual(complaints, []);
});

test('a component answers calls with its latest state, while it is mounted', async () => {
  const page = await context.newPage();
  await page.goto(`http://127.0.0.1:${String((server.address() as AddressInfo).port)}/`);
  const ask = async (event: string) => {
    const { reply, error } = await callUser('iris', event, { data: 'from' });
    return reply ?? error?.code;
  };
  const showsPanels = (...lines: string[]) => until(async () => (await page.locator('p').allTextContents()).slice(1), lines);
  await render(page, 'iris');
  await until(() => ask('room:8'), 'no_handler');

  await render(page, 'iris', { one: 'room:8' });
  await showsPanels('subscribed load');
  assert.equal(await ask('room:8'), 'from one load');
  await call('topics/room:8/push', { data: 'a' });
  await showsPanels('subscribed load a');
  assert.equal(await ask('room:8'), 'from one load a');

  await render(page, 'iris', { one: 'room:8', two: 'room:8' });
  await showsPanels('subscribed load a', 'subscribed load');
  assert.equal(await ask('room:8'), 'from two load');
  await render(page, 'iris', { one: 'room:8', two: 'room:9' });
  await showsPanels('subscribed load a', 'subscribed load load');
  assert.deepEqual([await ask('room:8'), await ask('room:9')], ['from one load a', 'from two load load']);

  // A handler that StrictMode has left behind would answer here.
  await render(page, 'iris', { one: null });
  await until(async () => [await ask('room:8'), await ask('room:9')], ['no_handler', 'no_handler']);
});

const boardToken = (sub: string) => sign({ sub, subscribe: ['*'], publish: ['board:*'], follow: ['*'], presence: true });

/** Opens a page with a board. The returned function renders it. */
async function openBoard(user: string) {
  const page = await context.newPage();
  const token = boardToken(user);
  const errors: string[] = [];
  page.on('pageerror', ({ message }) => errors.push(message));
  await page.goto(`http://127.0.0.1:${String((server.address() as AddressInfo).port)}/`);
  const show = (board?: AppProps['board']) =>
    page.evaluate((props) => { globalThis.render(props); }, { urls: cluster.urls, token, transports, panels: {}, board });
  const has = (selector: string, ...texts: string[]) => until(() => page.locator(selector).allTextContents(), texts);
  return { page, show, has, errors };
}

/** Connects a client in Node, until the end of the test. */
async function connect(t: TestContext, user: string): Promise<Switchboard> {
  const client = new Switchboard(cluster.urls, { WebSocket, transports, token: boardToken(user), presenceGrace: 0, timeout: cluster.patienceMs });
  t.after(() => { client.disconnect(); });
  client.connect();
  await client.ready();
  return client;
}

test('calls on mount wait for the connection, and presence does not hide earlier messages', async () => {
  await call('message-rules/boards', { topics: ['log:*'] }, 'PUT');
  for (const data of [1, 2]) await call('topics/log:board:1/push', { data });
  const { show, has } = await openBoard('jana');
  await show({ topic: 'board:1', hasLog: true });
  // This cluster has no upstream service, so that is the answer of the gateway to `send`.
  await has('#greeting', 'ready,not_implemented');
  await has('#log', '1,2');
  await show({ topic: 'board:1' });
  await has('#log');
  await call('topics/log:board:1/push', { data: 3 });
  await show({ topic: 'board:1', hasLog: true });
  await has('#log', '1,2,3');
  await has('#board', 'subscribed jana');
});

test('components share followed users', async (t) => {
  const { show, has } = await openBoard('karl');
  const lena = await connect(t, 'lena');
  await show({ topic: 'board:2', friends: [['lena', 'mona']] });
  await has('.friends', 'lena');
  await show({ topic: 'board:2', friends: [['lena', 'mona'], ['lena']] });
  await has('.friends', 'lena', 'lena');
  await show({ topic: 'board:2', friends: [['mona', 'lena']] });
  await connect(t, 'mona');
  await has('.friends', 'mona,lena');
  lena.disconnect();
  await has('.friends', 'mona');
  await connect(t, '7');
  await show({ topic: 'board:2', friends: [[7, 8], ['7']] });
  await has('.friends', '7', '7');
  // The component that ends has named the same user in the other way.
  await show({ topic: 'board:2', friends: [[7, 8]] });
  await connect(t, '8');
  await has('.friends', '7,8');
});

test('a page publishes and has a status, and its reload is no departure', async (t) => {
  const { page, show, has, errors } = await openBoard('nina');
  const other = await connect(t, 'otto');
  const room = other.subscribe('board:3', { presence: true });
  const seen: unknown[] = [];
  room.on('publication', ({ data, from }) => seen.push([from.user, data]));
  await show({ topic: 'board:3', status: 'busy' });
  await has('#board', 'subscribed nina');
  await until(() => room.members.get('nina')?.status, { text: 'busy' });
  await page.click('button');
  await until(() => seen, [['nina', 7]]);
  // The listeners for `line` are those for the service.
  await room.publish('line', 'forged');
  await room.publish('cursor', 9, { volatile: true });
  await has('#heard', 'otto at 9');
  // This is the name of a method which every object has.
  await call('topics/board:3/push', { event: '__defineGetter__', data: 9 });
  await call('users/nina/push', { event: 'line', data: 'hello' });
  await has('#heard', 'otto at 9,hello');

  const reloadedAt = Date.now();
  const changes: string[] = [];
  let leftAfterMs = Infinity;
  room.on('members', ({ joins, leaves }) => changes.push(...joins.map(() => 'joined'), ...leaves.map(() => 'left')));
  room.on('presence', ({ leaves }) => {
    for (const { replacedBy } of Object.values(leaves)) {
      if (replacedBy) changes.push('replaced');
      else leftAfterMs = Date.now() - reloadedAt;
    }
  });
  await page.reload();
  await show({ topic: 'board:3', status: 'back' });
  await until(() => room.members.get('nina')?.status, { text: 'back' });
  // A gateway keeps the place for 1.5 s. On a busy machine the page may need longer.
  assert.ok(leftAfterMs > 1400, `the page has left after ${String(leftAfterMs)} ms`);
  if (leftAfterMs === Infinity) assert.deepEqual(changes, ['replaced']);
  else t.diagnostic('the reload was too slow to replace the connection');
  assert.deepEqual([room.presence.size, errors], [2, []]);
  await show();
  await until(() => room.members.has('nina'), false);
});
