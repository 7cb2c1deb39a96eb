/** Rules of the protocol, with fake sockets and a clock that the test moves. */

import assert from 'node:assert/strict';
import { afterEach, beforeEach, mock, test } from 'node:test';

import type { Switchboard } from 'switchboard-client';

import { latest, pass, push, settled, sockets, start } from './fake-gateway.js';

beforeEach(() => {
  sockets.length = 0;
  mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'Date'], now: 1e12 });
  mock.method(Math, 'random', () => 0.5);
});

afterEach(() => {
  mock.restoreAll();
  mock.timers.reset();
});

/** Token that expires after this time. */
function jwt(lifetimeS: number): string {
  const payload = JSON.stringify({ sub: 'älice', exp: Date.now() / 1000 + lifetimeS });
  return `e30.${Buffer.from(payload).toString('base64url')}.signature`;
}

test('a lost connection is resumed after the last push, with growing random delays', async () => {
  const [, events] = await start({ device: 'web', topics: ['room'], meta: { name: 'Alice' } });
  const connect = await latest().welcome();
  const greeting = { type: 'connect', id: 0, user: 'alice', device: 'web', topics: ['room'], meta: { name: 'Alice' } };
  Object.assign(greeting, { topic_events: true });
  assert.deepEqual(connect, greeting);
  await latest().receive(push(1), push(2));
  await latest().end(1006);
  for (const delay of [250, 450, 810]) {
    const { length } = sockets;
    await pass(delay - 1);
    assert.equal(sockets.length, length, 'too early');
    await pass(1);
    assert.equal(sockets.length, length + 1, 'too late');
    if (delay < 810) await latest().end(1006);
  }
  const again = await latest().welcome({ resumed: true });
  assert.deepEqual(again, { ...greeting, resume: { token: 'again', seq: 2 } });
  await latest().receive(push(2), push(3));
  const failed = 'error connection_failed';
  assert.deepEqual(events, [
    'connecting 0', 'connected', 'push 1', 'push 2', 'connecting 1006', failed, failed, 'resumed', 'push 3',
  ]);
});

test('a draining gateway is left only when the next one has welcomed the client', async () => {
  const [client, events] = await start();
  const old = latest();
  await old.welcome();
  await old.receive(push(1), { type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 800, redirect: 'ws://two/ws' });
  await pass(799);
  assert.equal(sockets.length, 1);
  await pass(1);
  assert.equal(latest().url, 'ws://two/ws');
  await old.receive(push(2));
  assert.equal(client.state, 'connected');
  await latest().welcome({ resumed: true });
  assert.ok(!old.isClosed, 'messages may still be on their way');
  await latest().receive(push(2), push(3));
  await old.receive(push(3), push(4));
  await old.end(4200);
  await latest().receive(push(4), push(5));
  assert.deepEqual(events, ['connecting 0', 'connected', 'push 1', 'push 2', 'resumed', 'push 3', 'push 4', 'push 5']);
});

test('a client stays in its app at another gateway', async () => {
  await start({}, 'ws://one/ws?x=1&app=shop');
  await latest().welcome();
  await latest().receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 800, redirect: 'ws://two/ws' });
  await pass(800);
  assert.equal(latest().url, 'ws://two/ws?app=shop');
});

test('a loss during a move is reported only if the move fails', async () => {
  const [client, events] = await start();
  for (const isFailing of [false, true]) {
    await latest().welcome();
    const old = latest();
    await old.receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0 });
    await pass(0);
    await old.end(4200);
    assert.equal(client.state, 'connecting');
    if (isFailing) await latest().end(1006);
  }
  assert.deepEqual(events.slice(1), ['connected', 'connected', 'connecting 4200', 'error connection_failed']);
});

test('after a failed resume, a push that comes again has the same ID', async () => {
  const [, events] = await start();
  await latest().welcome();
  await latest().receive(push(1));
  await latest().end(4201, {});
  await pass(0);
  await latest().welcome();
  await latest().receive(push(1), push(2, { data: 'new' }));
  assert.deepEqual(events.slice(1), ['connected', 'push 1', 'connecting 4201', 'connected', 'push new']);
});

test('close codes decide about the reconnect, and the gateway about its time', async () => {
  const [client, events] = await start();
  await latest().welcome();
  await latest().end(4105, { after_ms: 36_000 });
  client.probe();
  await pass(35_000);
  assert.equal(sockets.length, 1);
  await pass(1500);
  await latest().welcome();
  await latest().end(4003, { reconnect: false });
  await pass(60_000);
  assert.deepEqual([sockets.length, client.state, events.at(-1)], [2, 'disconnected', 'disconnected 4003']);
});

test('a new token is requested before the old one expires, and after a refusal', async () => {
  const tokens = [jwt(100), jwt(200), 'third', 'fourth'];
  const [client, events] = await start({ getToken: () => tokens.shift() ?? null });
  assert.equal((await latest().welcome())?.token, jwt(100));
  await pass(80_000);
  const [refresh] = latest().frames('refresh');
  assert.ok(refresh?.token);
  await latest().confirm('refresh');
  await latest().end(4202, {});
  await pass(0);
  assert.equal((await latest().welcome())?.token, 'third');
  await latest().end(4001, { reconnect: false });
  await pass(500);
  await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
  assert.equal(latest().sent[0]?.token, 'fourth');
  await latest().end(4001, { reconnect: false });
  assert.deepEqual([client.state, events.at(-1)], ['disconnected', 'disconnected 4001']);
});

/** Lets time pass until the client reconnects, and returns it in seconds. */
async function untilReconnect(): Promise<number> {
  const { length } = sockets;
  for (let seconds = 1; ; seconds += 1) {
    await pass(1000);
    if (sockets.length > length) return seconds;
    assert.ok(seconds < 1000, 'no reconnect');
  }
}

test('a silent gateway is probed and left, and a slow network gets more time each time', async () => {
  await start();
  await latest().welcome();
  const times = [];
  for (let round = 0; round < 3; round += 1) {
    times.push(await untilReconnect());
    await latest().welcome({ resumed: true });
  }
  assert.ok(times.every((time, round) => time > 27 * 2 ** round && time < 45 * 2 ** round), times.join());
  for (let round = 0; round < 10; round += 1) {
    await pass(25_000);
    await latest().receive({ type: 'ping' });
  }
  assert.deepEqual([sockets.length, latest().frames('pong').length], [4, 10]);
});

test('a page that was frozen asks whether its connection still works', async () => {
  await start();
  const socket = latest();
  await socket.welcome();
  const sleep = async () => {
    mock.timers.setTime(Date.now() + 3_600_000);
    await pass(5000);
  };
  await sleep();
  assert.equal(socket.frames('unsubscribe').length, 1);
  await socket.receive({ type: 'ok', re: 0, revision: 1 });
  await pass(10_000);
  assert.equal(sockets.length, 1);
  await sleep();
  await socket.receive(push(1));
  await pass(5000);
  await pass(250);
  assert.equal(sockets.length, 2, 'a push may have waited in the browser since before the loss');
});

test('events of the browser check the connection, also in a hidden tab', async () => {
  const page = Object.assign(new EventTarget(), { document: { hidden: true } });
  const scope = globalThis as unknown as Record<string, unknown>;
  scope.document = page.document;
  scope.addEventListener = page.addEventListener.bind(page);
  scope.removeEventListener = page.removeEventListener.bind(page);
  const [client] = await start();
  await latest().welcome();
  const probes: number[] = [];
  for (const type of ['visibilitychange', 'online', 'resume', 'visibilitychange']) {
    page.document.hidden = probes.length < 3;
    page.dispatchEvent(new Event(type));
    probes.push(latest().frames('unsubscribe').length);
    await latest().receive({ type: 'ok', re: 0, revision: 1 });
  }
  client.disconnect();
  for (const name of ['document', 'addEventListener', 'removeEventListener']) Reflect.deleteProperty(scope, name);
  assert.deepEqual(probes, [0, 1, 2, 3]);
});

test('acknowledgements keep their order, wait for replies, and are combined', async () => {
  const [client] = await start();
  await latest().welcome();
  let answer: (value: unknown) => void = () => undefined;
  client.once('push', async ({ reply }) => {
    reply(await new Promise((resolve) => (answer = resolve)));
  });
  const acks = () => latest().frames('ack').map(({ seq, data }) => [seq, data]);
  await latest().receive(push(1, { ack: true }), push(2, { ack: true }), push(3, { ack: true }));
  assert.deepEqual(acks(), []);
  answer('read');
  await settled();
  assert.deepEqual(acks(), [[1, 'read'], [3, undefined]]);
  await latest().receive(push(4, { ack: true }), push(5, { ack: true }), push(6));
  assert.equal(acks().length, 2);
  await pass(25);
  assert.deepEqual(acks().at(-1), [5, undefined]);
});

/** Subscribes to topics, of which the gateway refuses one. */
async function subscribeTo(client: Switchboard, topics: string[], refused: string): Promise<string[]> {
  const results: string[] = [];
  for (const topic of topics) {
    const subscription = client.subscribe(topic);
    subscription.on('subscribed', () => results.push(topic));
    subscription.on('error', ({ code }) => results.push(`${topic}: ${code}`));
  }
  await settled();
  assert.equal(latest().frames('subscribe').length, 1, 'one request for all');
  // The client sends more while it gets these answers.
  for (const { type, id, topics: names } of latest().sent) {
    if (type !== 'subscribe') continue;
    const error = { type: 'error', re: id, code: 'forbidden', message: '', temporary: false };
    await latest().receive((names as string[]).includes(refused) ? error : { type: 'ok', re: id, revision: 1 });
  }
  return results.sort();
}

test('a refused topic does not prevent the others', async () => {
  const [client] = await start();
  await latest().welcome();
  const results = await subscribeTo(client, ['a', 'b', 'c', 'd', 'e'], 'c');
  assert.deepEqual(results, ['a', 'b', 'c: forbidden', 'd', 'e']);
  await latest().end(1006);
  await pass(250);
  const connect = await latest().welcome();
  assert.deepEqual(connect?.topics, ['a', 'b', 'd', 'e']);
});

test('no push follows the end of a subscription', async () => {
  const [client, events] = await start();
  const subscription = client.subscribe('room');
  await latest().welcome();
  await latest().confirm('subscribe');
  subscription.unsubscribe();
  await settled();
  await latest().receive(push(1, { topic: 'room' }), push(2, { topic: 'of a service' }));
  assert.deepEqual(events.slice(2), ['push 2']);
  await latest().end(1006);
  await pass(250);
  await latest().welcome({ resumed: true });
  assert.deepEqual(latest().frames('unsubscribe')[0]?.topics, ['room'], 'the old gateway may not have read it');
});

test('presence is a live map, also across a reconnect', async () => {
  const [client] = await start();
  const room = client.subscribe('room', { presence: true });
  const changes: unknown[] = [];
  room.on('presence', ({ joins, leaves, count }) => changes.push([Object.keys(joins), Object.keys(leaves), count]));
  await latest().welcome();
  const [alice, bob] = [{ user: 'alice' }, { user: 'bob' }];
  await latest().receive({ type: 'presence', topic: 'room', state: { a: alice, b: bob }, revision: 1 });
  await latest().receive({ type: 'presence', topic: 'room', joins: { c: bob }, leaves: { b: bob }, revision: 2 });
  await latest().receive({ type: 'presence', topic: 'room', state: { a: alice, d: bob }, revision: 3 });
  assert.deepEqual([...room.presence], [['a', alice], ['d', bob]]);
  assert.deepEqual(changes, [[['a', 'b'], [], 2], [['c'], ['b'], 2], [['d'], ['c'], 2]]);
});

test('a message gets its response, or an error that says why there is none', async () => {
  const [client] = await start();
  const early = client.send('early');
  await latest().welcome();
  await latest().confirm('send', { data: { seen: true } });
  assert.deepEqual(await early, { seen: true });
  await assert.rejects(client.send('big', 'ü'.repeat(33_000)), { code: 'too_large', temporary: false });
  const lost = assert.rejects(client.send('lost'), { code: 'connection_lost', temporary: true });
  await settled();
  await latest().end(1006);
  await lost;
  const stopped = assert.rejects(client.send('never'), { code: 'disconnected', temporary: false });
  client.disconnect();
  await stopped;
});

test('URLs are checked', async () => {
  const urls = [];
  for (const url of ['ws://host:1', 'https://host/', 'wss://host/a?b=c', 'HTTP://host?b=c']) {
    await start({}, url);
    urls.push(latest().url);
  }
  assert.deepEqual(urls, ['ws://host:1/ws', 'wss://host/ws', 'wss://host/a?b=c', 'ws://host/ws?b=c']);
  for (const url of ['host', 'ftp://host', 'ws://host/ws?user=alice']) await assert.rejects(start({}, url), TypeError);
});
