/** Positions in the inbox and in stored topics. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import type { Options, ResumeStorage } from 'switchboard-client';

import { jwt, latest, pass, push, reconnect, settled, sockets, start, stored, useFakeTime } from './fake-gateway.js';

useFakeTime();

const synced = (position: string, topic?: string, recovered = false) => ({ type: 'synced', topic, position, recovered });
const pushes = (events: string[]) => events.filter((event) => event.startsWith('push')).map((event) => Number(event.slice(5)));
const requests = () => latest().frames('subscribe').map(({ topics, since, last }) => [topics, since, last]);

function memory(): ResumeStorage {
  const items = new Map<string, string>();
  return { getItem: (key) => items.get(key) ?? null, setItem: (key, value) => items.set(key, value), removeItem: (key) => items.delete(key) };
}

test('each kind of frame moves the position that the next connection brings', async () => {
  const [client] = await start({ topics: ['room', 'plain'] });
  const news: unknown[] = [];
  client.on('gap', (gap) => news.push(gap));
  client.subscribe('room').on('synced', (event) => news.push(event)).on('push', ({ position }) => news.push(position));
  await latest().welcome();
  await latest().confirmAll();
  await latest().receive(synced('p0', 'room'), stored(1, 'room'), push(2, { topic: 'room' }), synced('p0', 'of the token'));
  await latest().receive({ type: 'gap', position: 'g', reason: 'lost' }, { type: 'position', topic: 'of the token', position: 'q' });
  await latest().receive(synced('p0', 'ended'), { type: 'gap', topic: 'ended', reason: 'not_stored' });
  await reconnect();
  const { topics, inbox_since: inbox, since } = (await latest().welcome()) ?? {};
  await latest().confirmProbe();
  assert.deepEqual([topics, inbox, since], [['plain'], 'g', { room: 'p1', 'of the token': 'q' }]);
  assert.deepEqual(requests(), [[['room', 'plain'], { room: 'p1' }, undefined]]);
  assert.deepEqual(news, [
    { topic: 'room', position: 'p0', recovered: false },
    'p1',
    undefined,
    { topic: undefined, position: 'g', reason: 'lost' },
    { topic: 'ended', position: undefined, reason: 'not_stored' },
  ]);
});

test('a resumed topic is rewound only if it has been silent, and nothing comes twice', async () => {
  const [, events] = await start({ topics: ['early', 'late'] });
  await latest().welcome();
  await latest().confirmAll();
  await latest().receive(stored(1, 'early'), stored(2, 'late'));
  await reconnect();
  await latest().welcome({ resumed: true, missed: false });
  await latest().receive(stored(3, 'early'));
  await latest().confirmProbe();
  assert.deepEqual(requests(), [[['early', 'late'], { late: 'p2' }, undefined]]);
  const ok = { type: 'ok', re: latest().frames('subscribe')[0]?.id };
  await latest().receive(stored(4, 'late'), ok, { ...stored(4, 'late'), seq: 5 });
  assert.deepEqual(pushes(events), [1, 2, 3, 4]);
});

test('two sockets of a drain repeat nothing, also beyond the memory of IDs and after a failed move', async () => {
  const [, events] = await start();
  const old = latest();
  const numbers = Array.from({ length: 1000 }, (_, index) => index + 1);
  const all = numbers.map((number) => stored(number));
  await old.welcome();
  await old.receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0 }, ...all.slice(0, 2));
  await pass(0);
  await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
  await old.receive(...all.slice(2, 900));
  await reconnect();
  assert.equal((await latest().welcome({ resumed: true }))?.inbox_since, 'p2');
  await latest().receive(...all.slice(2, 10));
  await old.receive(...all.slice(900));
  await latest().receive(...all.slice(10));
  assert.deepEqual(pushes(events), numbers);
});

test('`since` and `last` are asked until the stream has begun, each `last` in a request of its own', async () => {
  const [client] = await start({ inbox: { last: 3 }, topics: ['a'] });
  for (const [topic, options] of Object.entries({ a: { last: 5 }, b: { last: 0 }, c: { since: 'x' }, d: {} })) client.subscribe(topic, options);
  const rest = [[['b'], undefined, 0], [['c', 'd'], { c: 'x' }, undefined]];
  for (let round = 0; round < 2; round += 1) {
    await reconnect();
    const { topics, inbox_last: last } = (await latest().welcome()) ?? {};
    if (round > 0) await latest().confirmProbe();
    assert.deepEqual([topics, last, requests()], [['d'], 3, [[['a'], undefined, 5], ...rest]]);
    await latest().confirmAll();
  }
  await latest().receive(stored(1), stored(2, 'a'));
  await reconnect();
  const { inbox_since: since, inbox_last: last } = (await latest().welcome()) ?? {};
  await latest().confirmProbe();
  assert.deepEqual([since, last, requests()[0]], ['p1', undefined, [['a', 'c', 'd'], { a: 'p2', c: 'x' }, undefined]]);
});

test('a new subscription gets messages again, but a further handle does not disturb the first', async () => {
  const [client, events] = await start();
  await latest().welcome();
  const first = client.subscribe('room', { last: 2 });
  await latest().confirmAll();
  await latest().receive(stored(1, 'room'));
  client.subscribe('room', { last: 2 }).release();
  await latest().confirmAll();
  first.release();
  client.subscribe('room', { last: 2 });
  await latest().receive(stored(2, 'room'));
  await latest().confirmAll();
  await latest().receive(stored(1, 'room'), stored(2, 'room'));
  assert.deepEqual([pushes(events), requests().length], [[1, 1, 2], 2]);
  client.unsubscribe('room');
  await latest().receive(stored(3, 'room'));
  await reconnect();
  assert.equal((await latest().welcome())?.since, undefined);
});

test('of two requests with a position, only the later one lets the stream go on', async () => {
  const [client, events] = await start();
  await latest().welcome();
  for (const options of [{ since: 'p0' }, { presence: true }]) {
    client.subscribe('room', options);
    await settled();
  }
  for (const { id } of latest().frames('subscribe')) await latest().receive({ type: 'ok', re: id }, stored(1, 'room'));
  assert.deepEqual([pushes(events), requests().length], [[1], 2]);
});

test('a topic that a service subscribes anew is rewound, or has a gap', async () => {
  const [client, events] = await start();
  client.on('gap', ({ topic, reason }) => events.push(`${String(topic)} ${reason}`));
  await latest().welcome();
  await latest().receive({ type: 'subscribed', topics: ['dm', 'gone'] }, stored(1, 'dm'), stored(2, 'gone'));
  await reconnect();
  await latest().welcome();
  await latest().receive({ type: 'subscribed', topics: ['dm', 'gone'] }, synced('p3', 'dm'), stored(4, 'dm'), synced('p9', 'gone'));
  assert.deepEqual(requests(), [[['dm'], { dm: 'p1' }, undefined], [['gone'], { gone: 'p2' }, undefined]]);
  await latest().confirmAll(({ topics }) => String(topics) === 'gone' && 'overloaded');
  await latest().receive(stored(3, 'dm'), stored(4, 'dm'), stored(10, 'gone'));
  assert.deepEqual(events.slice(-4), ['gone no_position', 'push 3', 'push 4', 'push 10']);
});

test('the gateway learns which streams without a position have begun before', async () => {
  const [client] = await start({ inbox: { last: 5 } });
  const returning = () => latest().frames('subscribe').map((frame) => [frame.topics, frame.returning]);
  const newest = client.subscribe('newest', { last: 5 });
  client.subscribe('quiet');
  client.subscribe('busy', { presence: true });
  assert.equal((await latest().welcome())?.returning, undefined);
  await latest().confirmAll();
  assert.deepEqual(returning(), [[['newest'], false], [['quiet'], false], [['busy'], false]]);
  await latest().receive(stored(1, 'busy'));
  await reconnect();
  assert.equal((await latest().welcome())?.returning, true);
  await latest().confirmAll();
  assert.deepEqual(returning(), [[['newest'], true], [['quiet'], true], [['busy'], false]]);
  newest.release();
  client.subscribe('newest', { last: 5 });
  client.subscribe('new');
  await latest().confirmAll();
  assert.deepEqual(returning().slice(3), [[['newest'], false], [['new'], false]]);
  await latest().receive(stored(2));
  await reconnect();
  assert.equal((await latest().welcome({ resume: null }))?.returning, undefined, 'the resume token says it');
  await reconnect();
  assert.equal((await latest().welcome())?.returning, true);
  client.reset({ user: 'carol' });
  client.connect();
  await pass(0);
  assert.equal((await latest().welcome({ user: 'carol' }))?.returning, undefined);
});

test('positions beyond the size of a frame do not prevent the connection', async () => {
  const [client] = await start();
  await latest().welcome();
  await latest().receive(...Array.from({ length: 256 }, (_, index) => synced('p', String(index).padEnd(250, 'x'))));
  await reconnect();
  await latest().welcome();
  assert.equal(client.state, 'connected');
});

/** Visits with a new client, and returns where it has asked the inbox and a topic to start. */
async function visit(options: Options, user: string, ...frames: Record<string, unknown>[]): Promise<unknown[]> {
  const [client] = await start({ user, inbox: { remember: true, last: 9 }, ...options }, `ws://${String(sockets.length)}/ws`);
  client.subscribe('room', { remember: true });
  let connect = await latest().welcome({ user });
  if (client.state !== 'connected') {
    await pass(0);
    connect = await latest().welcome({ user, resumed: true });
  }
  await latest().confirmAll();
  await latest().receive(...frames);
  client.reset();
  return [connect?.inbox_since, requests()[0]?.[1]];
}

test('the next visit continues at the remembered positions of its user and device', async () => {
  const positionStorage = memory();
  const [none, some] = [[undefined, undefined], ['p1', { room: 'p2' }]];
  assert.deepEqual(await visit({ positionStorage }, 'alice', stored(1), stored(2, 'room')), none);
  assert.deepEqual(await visit({ positionStorage }, 'carol', stored(7)), none);
  assert.deepEqual(await visit({ positionStorage, device: 'other' }, 'alice'), none);
  assert.deepEqual(await visit({ positionStorage }, 'alice'), some);
  assert.equal(sockets.length, 4);
  assert.deepEqual(await visit({ positionStorage, user: undefined, token: 'opaque' }, 'alice'), some);
  assert.deepEqual(await visit({ positionStorage, user: undefined, token: 'opaque' }, 'dora'), none);
  assert.equal(sockets.length, 7, 'a second connection only if the first one lacked a position');
});

test('a position is remembered after the listeners, and a broken storage is reported once', async () => {
  const order: string[] = [];
  const setItem = (_: string, position: string) => assert.fail(String(order.push(position)));
  const [client, events] = await start({ inbox: { remember: true }, positionStorage: { ...memory(), setItem } });
  client.on('push', () => order.push('listener'));
  await latest().welcome();
  await latest().receive(stored(1), stored(2));
  assert.deepEqual([order, events.slice(2)], [['listener', 'p1', 'listener', 'p2'], ['push 1', 'push 2', 'error storage']]);
});

test('another user gets no position of the former one, also if the token shows no name', async () => {
  for (const isOpaque of [false, true]) {
    let sub = 'alice';
    const getToken = () => (isOpaque ? 'opaque' : jwt(3600, { sub }));
    const [client, events] = await start({ user: undefined, getToken, topics: ['room'], inbox: { since: 'p0' } });
    assert.equal((await latest().welcome())?.inbox_since, 'p0');
    await latest().receive(stored(1), stored(2, 'room'));
    sub = 'carol';
    client.disconnect();
    client.connect();
    await pass(0);
    if (isOpaque) {
      await latest().welcome({ user: sub });
      await latest().receive(stored(3, 'room'));
      await pass(0);
    }
    const { inbox_since: inbox, since } = (await latest().welcome({ user: sub })) ?? {};
    if (isOpaque) await latest().confirmProbe();
    assert.deepEqual([inbox, since, requests(), pushes(events)], ['confirmed', undefined, [[['room'], undefined, undefined]], [1, 2]]);
    client.disconnect();
  }
});

test('a handle that only shows presence does not keep another one from its earlier messages', async () => {
  for (const isLater of [false, true]) {
    const [client, events] = await start();
    await latest().welcome();
    client.subscribe('room', { presence: true }).on('members', () => undefined);
    if (isLater) await latest().confirmAll();
    for (const seq of [1, 2]) {
      const history = client.subscribe('room', { last: 50 }).on('push', () => undefined);
      await latest().confirmAll();
      await latest().receive(stored(seq, 'room'));
      history.release();
    }
    const request = [['room'], undefined, 50];
    assert.deepEqual([requests().slice(Number(isLater)), pushes(events)], [[request, request], [1, 2]]);
  }
});

test('a handle that gets pushes already is not given earlier ones', async () => {
  const [client] = await start();
  await latest().welcome();
  client.subscribe('room').on('push', () => undefined);
  await latest().confirmAll();
  client.subscribe('room', { last: 50 });
  await latest().confirmAll();
  assert.deepEqual(requests(), [[['room'], undefined, undefined]]);
});

test('handles of one task get earlier messages in any order, also on a running topic', async () => {
  const [client] = await start();
  await latest().welcome();
  client.subscribe('room', { presence: true });
  await latest().confirmAll();
  client.subscribe('room').on('push', () => undefined);
  client.subscribe('room', { last: 50 });
  await latest().confirmAll();
  assert.deepEqual(requests().at(-1), [['room'], undefined, 50]);
});

test('a remembered position stays where its last reader has left, while presence keeps the topic', async () => {
  const [client] = await start({ positionStorage: memory() });
  await latest().welcome();
  client.subscribe('room', { presence: true });
  const reader = client.subscribe('room', { remember: true });
  await latest().confirmAll();
  await latest().receive(stored(1, 'room'));
  reader.release();
  await settled();
  await latest().receive(stored(2, 'room'));
  client.subscribe('room', { remember: true });
  await latest().confirmAll();
  assert.deepEqual(requests().at(-1), [['room'], { room: 'p1' }, undefined]);
});
