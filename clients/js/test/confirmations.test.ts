/** Start of the inbox at its confirmed position, and confirmations. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';

import { type Options, Switchboard } from 'switchboard-client';

import { FakeSocket, jwt, latest, pass, push, reconnect, settled, start, stored, useFakeTime } from './fake-gateway.js';

useFakeTime();

const PAUSE_MS = 250;

const confirmed = (socket = latest()) => socket.frames('ack').flatMap(({ inbox }) => inbox ?? []);
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Connects a client that has no listener. */
async function startBare(options: Options = {}): Promise<Switchboard> {
  const client = new Switchboard('ws://one/ws', { user: 'alice', WebSocket: FakeSocket, ...options });
  client.connect();
  await pass(0);
  await latest().welcome();
  return client;
}

test('the inbox starts at `confirmed` while the client has no other start', async () => {
  const starts = async () => {
    const { inbox_since: since, inbox_last: last } = (await latest().welcome()) ?? {};
    return [since, last];
  };
  await start();
  assert.deepEqual(await starts(), ['confirmed', undefined]);
  await reconnect();
  assert.deepEqual(await starts(), ['confirmed', undefined]);
  await latest().receive({ type: 'synced', position: 'p0', recovered: true });
  await reconnect();
  assert.deepEqual(await starts(), ['p0', undefined]);
  await start({ inbox: { last: 0 } });
  assert.deepEqual(await starts(), [undefined, 0]);
});

test('a burst takes two frames, and each new connection repeats the last one', async () => {
  await start();
  await latest().welcome();
  for (let seq = 1; seq <= 100; seq += 1) await latest().receive(stored(seq));
  await pass(PAUSE_MS);
  await pass(PAUSE_MS);
  assert.deepEqual(confirmed(), ['p1', 'p100']);
  await reconnect();
  await latest().welcome();
  assert.deepEqual(confirmed(), ['p100']);
});

test('only messages and losses of the inbox are confirmed', async () => {
  await start({ topics: ['room'] });
  await latest().welcome();
  await latest().confirmAll();
  await latest().receive({ type: 'synced', position: 's' }, { type: 'position', position: 'q' }, push(1), stored(2, 'room'));
  await latest().receive({ type: 'gap', position: 'n', reason: 'no_position' }, { type: 'gap', topic: 'room', position: 't', reason: 'lost' });
  assert.deepEqual(confirmed(), []);
  await latest().receive({ type: 'gap', position: 'g', reason: 'lost' });
  assert.deepEqual(confirmed(), ['g']);
});

test('a running listener holds back all later confirmations, also across a reconnect', async () => {
  const [client] = await start();
  client.on('push', ({ seq }) => seq === 2 && sleep(8000));
  await latest().welcome();
  await latest().receive(stored(1), stored(2), stored(3), { type: 'gap', position: 'g', reason: 'lost' });
  await pass(4000);
  await reconnect();
  await latest().welcome();
  assert.deepEqual(confirmed(), ['p1']);
  await pass(4000);
  assert.deepEqual(confirmed(), ['p1', 'g']);
});

test('a message without a listener stops confirmations until the application confirms it', async () => {
  const warn = mock.method(console, 'warn', () => undefined);
  const client = await startBare();
  await latest().receive(stored(1));
  client.onEvent('order', () => undefined);
  await latest().receive({ ...stored(2), event: 'order' }, { ...stored(3), event: 'other' }, { ...stored(4), event: 'order' });
  assert.deepEqual([confirmed(), warn.mock.callCount()], [[], 1]);
  client.confirm('p1');
  client.confirm('p3');
  await pass(PAUSE_MS);
  assert.deepEqual(confirmed(), ['p2', 'p4']);
});

test('a listener that throws leaves its message and all later ones unconfirmed', async () => {
  mock.method(console, 'warn', () => undefined);
  for (const failing of [stored(2), { type: 'gap', position: 'p2', reason: 'lost' }]) {
    const [client] = await start();
    const fail = ({ position }: { position?: string | undefined }) => {
      assert.notEqual(position, 'p2');
    };
    client.on('push', fail).on('gap', fail);
    await latest().welcome();
    await latest().receive(stored(1));

    // The client throws the error again in a timer.
    const timers = mock.method(globalThis, 'setTimeout', () => 0);
    await latest().receive(failing);
    timers.mock.restore();
    await latest().receive(stored(3));
    await pass(PAUSE_MS);
    assert.deepEqual(confirmed(), ['p1']);
    client.disconnect();
  }
});

test('with `confirm: false` only the application confirms, in any order and without a connection', async () => {
  const [client] = await start({ inbox: { confirm: false } });
  client.confirm('of a read');
  await latest().welcome();
  await latest().receive(stored(1), stored(2), stored(3), { type: 'gap', position: 'g', reason: 'lost' });
  await pass(PAUSE_MS);
  assert.deepEqual(confirmed(), ['of a read']);

  client.disconnect();
  client.confirm('p2');
  client.confirm('p1');
  client.connect();
  await pass(0);
  await latest().welcome();
  assert.equal(confirmed().at(-1), 'p2');
  assert.throws(() => { client.confirm(undefined as unknown as string); }, TypeError);
});

test('a client that has lost track of its oldest message confirms no more by itself', async () => {
  const [client] = await start();
  client.on('push', ({ seq }) => seq === 1 && sleep(1000));
  await latest().welcome();
  await latest().receive(...Array.from({ length: 17_000 }, (_, index) => stored(index + 1)));
  assert.deepEqual(confirmed(), []);
  client.confirm('p16000');
  assert.deepEqual(confirmed(), ['p17000']);
});

test('a disconnect sends the confirmation that waits', async () => {
  for (const end of ['disconnect', 'reset'] as const) {
    const [client] = await start();
    await latest().welcome();
    for (const seq of [1, 2]) await latest().receive(stored(seq));
    client[end]();
    assert.deepEqual(confirmed(), ['p1', 'p2']);
  }
});

test('another user never confirms a position of the former one', async () => {
  for (const change of ['reset', 'token', 'opaque token']) {
    let sub = 'alice';
    const [client] = await start({ user: undefined, getToken: () => (change === 'opaque token' ? 'opaque' : jwt(3600, { sub })) });
    client.on('push', ({ seq }) => seq === 2 && sleep(1000));
    await latest().welcome();
    await latest().receive(stored(1), stored(2));

    sub = 'carol';
    if (change === 'reset') client.reset();
    else client.disconnect();
    client.connect();
    do {
      await pass(0);
      await latest().welcome({ user: sub });
      assert.deepEqual(confirmed(), []);
    } while (client.state !== 'connected');

    await pass(1000);
    await latest().receive(stored(7));
    assert.deepEqual(confirmed(), ['p7']);
    client.disconnect();
  }
});

test('a stored push has its time', async () => {
  const client = await startBare();
  const times: unknown[] = [];
  client.on('push', ({ at }) => times.push(at));
  await latest().receive({ ...stored(1), at: '2030-01-31T12:00:00.000Z' }, push(2));
  await settled();
  assert.deepEqual(times, ['2030-01-31T12:00:00.000Z', undefined]);
});
