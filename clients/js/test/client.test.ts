/** Rules of the protocol, with fake sockets and a clock that the test moves. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';

import type { Switchboard } from 'switchboard-client';

import { continuity, jwt, latest, pass, push, reconnect, settled, sockets, start, stream } from './fake-gateway.js';
import { useFakeTime } from './fake-gateway.js';

useFakeTime();

test('a lost connection is resumed after the last push, with growing random delays', async () => {
  const [, events] = await start({ device: 'web', topics: ['room'], meta: { name: 'Alice' } });
  const connect = await latest().welcome();
  const given = { user: 'alice', device: 'web', topics: ['room'], meta: { name: 'Alice' } };
  const greeting = { type: 'connect', id: 0, ...given, topic_events: true, calls: true, recover: true, inbox_since: 'confirmed' };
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

test('a client keeps its query at other gateways', async () => {
  const query = 'app=shop&tenant=a%26b+c&tag=1&tag=2&flag&next=/a?b=c';
  await start({}, `ws://one/ws?${query}&gw=1`);
  const urls = [
    ['ws://two/ws', `ws://two/ws?${query}&gw=1`],
    ['ws://one/live?gw=2', `ws://one/live?gw=2&${query}`],
    [`ws://two/ws?${query}`, `ws://two/ws?${query}&gw=1`],
  ];

  for (const code of [4200, 4203, 4101]) {
    for (const [redirect, expected] of urls) {
      const old = latest();
      await old.welcome();
      await old.receive({ type: 'goodbye', code, reason: 'any', reconnect: true, after_ms: 0, redirect });
      await old.end(code);
      while (latest() === old) await pass(250);
      assert.equal(latest().url, expected);
    }
  }
});

test('a redirect gets the query of the URL in use', async () => {
  await start({}, ['ws://one/ws?key=1', 'ws://two/ws?key=2']);
  await latest().welcome();
  await latest().receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0, redirect: 'ws://three/ws' });
  await pass(0);
  assert.deepEqual(sockets.map(({ url }) => url), ['ws://two/ws?key=2', 'ws://three/ws?key=2']);
});

test('without a redirect, the clients of a gateway spread over all others', async () => {
  const next = new Set<string>();
  for (const chance of [0.1, 0.9]) {
    mock.method(Math, 'random', () => 0);
    const [client] = await start({}, ['ws://one/ws', 'ws://two/ws', 'ws://three/ws']);
    mock.method(Math, 'random', () => chance);
    await latest().welcome();
    await latest().receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0 });
    await pass(0);
    next.add(latest().url);
    client.disconnect();
  }
  assert.deepEqual([...next], ['ws://two/ws', 'ws://three/ws']);
});

test('only a refusal at its own URL ends a client', async () => {
  const [client] = await start();
  await latest().welcome();
  await latest().receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0, redirect: 'ws://two/ws' });
  await pass(0);

  await latest().end(4001);
  await pass(250);
  assert.deepEqual([client.state, latest().url], ['connected', 'ws://one/ws']);

  await latest().end(4001);
  assert.equal(client.state, 'disconnected');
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
  await latest().confirmProbe();
  assert.deepEqual(latest().frames('unsubscribe').at(-1)?.topics, ['room'], 'the old gateway may not have read it');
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
  for (const url of ['host', 'ftp://host', 'ws://host/ws?user=alice', '/ws', []]) {
    await assert.rejects(start({}, url), TypeError);
  }
});

test('a page can name its own server', async () => {
  Object.assign(globalThis, { location: { href: 'https://shop.example/chat/room' } });
  const urls = [];
  for (const url of ['/ws', '/', './live?app=shop', '//other.example']) {
    await start({}, url);
    urls.push(latest().url.replace('wss://', ''));
  }
  Reflect.deleteProperty(globalThis, 'location');
  assert.deepEqual(urls, ['shop.example/ws', 'shop.example/ws', 'shop.example/chat/live?app=shop', 'other.example/ws']);
});

test('an attempt ends with its error, also without a close event', async () => {
  const [, events] = await start();
  latest().onerror?.({});
  await settled();
  await pass(250);
  assert.deepEqual([sockets.length, events.at(-1)], [2, 'error connection_failed']);
});

test('a listener can disconnect the client at any event', async () => {
  for (const event of ['connecting', 'error'] as const) {
    const [client] = await start();
    if (event === 'connecting') await latest().welcome();
    client.on(event, () => {
      client.disconnect();
    });
    const { length } = sockets;
    await latest().end(1006);
    await pass(60_000);
    assert.deepEqual([sockets.length, client.state], [length, 'disconnected']);
  }
});

test('no reconnect delay skips the end of the resume window', async () => {
  mock.method(Math, 'random', () => 0.999);
  await start();
  await latest().welcome();
  let lastAttemptMs = 0;
  for (let ms = 0; ms < 30_000; ms += 100) {
    if (latest().readyState === 1) {
      lastAttemptMs = ms;
      await latest().end(1006);
    }
    await pass(100);
  }
  assert.ok(lastAttemptMs > 29_000, String(lastAttemptMs));
});

test('every kind of loss makes `resumed` false and `missed` true', async () => {
  const [client] = await start();
  const [connected, subscribed] = [continuity(client), continuity(client.subscribe('room'))];
  const welcomes = [{ missed: false }, { resumed: true, missed: false }, { resumed: true, missed: true }, {}];
  for (const welcome of welcomes) {
    if (welcome !== welcomes[0]) await reconnect();
    await latest().welcome(welcome);
    await latest().confirmAll();
  }
  await latest().receive({ type: 'rebound', connection: 'c-2', revision: 2 });
  assert.deepEqual(connected, ['new', 'resumed', 'missed', 'missed', 'missed']);
  assert.deepEqual(subscribed, connected);
});

test('a steady stream is acknowledged once a second, but not past a pending reply or in a drain', async () => {
  const [client] = await start();
  await latest().welcome();
  const acks = () => sockets[0]?.frames('ack').map(({ seq }) => seq);
  await stream(1, 120);
  assert.deepEqual(acks(), [51, 101]);
  client.once('push', ({ reply }) => new Promise((resolve) => setTimeout(resolve, 2000)).then(reply));
  await latest().receive(push(121, { ack: true }));
  await stream(122, 200);
  assert.deepEqual(acks(), [51, 101]);
  await latest().receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 9000 });
  await stream(201, 400);
  assert.deepEqual(acks(), [51, 101, 121]);
});

test('a JWT loses the quotes of JSON, and another token keeps them', async () => {
  const token = jwt(3600);
  const quoted = `${JSON.stringify(token)}\n`;
  for (const options of [{ token: quoted }, { getToken: () => quoted }]) {
    const [client] = await start(options);
    client.subscribe('room', { token: quoted });
    const connect = await latest().welcome();
    void client.refresh(quoted);
    await latest().confirmAll();
    assert.deepEqual([connect, ...latest().frames('subscribe'), ...latest().frames('refresh')].map((frame) => frame?.token), [token, token, token]);
  }
  await start({ token: '"opaque"' });
  assert.equal((await latest().welcome())?.token, '"opaque"');
});

test('a result of getToken that is no string is explained, and is neither sent nor shown', async () => {
  const [client] = await start({ getToken: () => ({ token: jwt(3600) }) as unknown as string });
  const errors: string[] = [];
  client.on('error', ({ code, message }) => errors.push(`${code}: ${message}`));
  await pass(250);
  assert.deepEqual([errors, sockets], [['token: getToken must return the token as a string, not a value of type object'], []]);
});

test('a failed attempt has its close code, so a page can tell a limit from a broken network', async () => {
  const [client] = await start();
  const errors: unknown[] = [];
  client.on('error', ({ code, closeCode }) => errors.push([code, closeCode]));
  await latest().end(4105, {});
  await pass(250);
  await latest().end(1006);
  assert.deepEqual(errors, [['connection_failed', 4105], ['connection_failed', 1006]]);
});
