/** Stored messages and all kinds of frames over both transports, with real gateways. */

import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';

import { type Options, type ResumeStorage, Switchboard, type Transport } from 'switchboard-client';
import { WebSocket } from 'ws';

import { call, cluster, drain, mint, mintForTopic, until } from './service.js';

await call('message-rules/all', { users: ['*'], topics: ['kept:*'], count: 10_000 }, 'PUT');

const clients: Switchboard[] = [];

afterEach(() => {
  for (const client of clients.splice(0)) client.disconnect();
});

/** Creates a client, and records for each stream its pushes and gaps. */
function create(transport: Transport, user: string, options: Options = {}) {
  const token = mint(user, 'kept:*', 'plain');
  const client = new Switchboard(cluster.urls, { WebSocket, token, transports: [transport], timeout: cluster.patienceMs, ...options });
  const got: Record<string, unknown[]> = {};
  const seen = { gateway: '', synced: new Map<string, boolean>() };
  client.on('push', ({ topic = 'inbox', data }) => (got[topic] ??= []).push(data));
  client.on('gap', ({ topic = 'inbox', reason }) => (got[topic] ??= []).push(reason));
  client.on('synced', ({ topic = 'inbox', recovered }) => seen.synced.set(topic, recovered));
  client.on('connected', ({ gateway }) => (seen.gateway = gateway));
  clients.push(client);
  client.connect();
  return { client, got, seen };
}

const store = (target: string, data: unknown) => call(`${target}/push`, { data, store: true });

for (const transport of ['websocket', 'sse'] as const) {
  test(`${transport}: streams stay whole through a drain, a resume and a lost subscription by a service`, async () => {
    const user = `ann-${transport}`;
    const [room, own, given] = [`kept:room-${user}`, `kept:own-${user}`, `kept:given-${user}`];
    const { client, got, seen } = create(transport, user, { topics: [room] });
    client.subscribe(own, { token: mintForTopic(user, own) });
    await client.ready();
    await call(`users/${user}/subscribe`, { topics: [given] });
    await until(() => seen.synced.size, 4);

    const numbers: number[] = [];
    const pushNext = async (): Promise<void> => {
      const number = numbers.push(numbers.length + 1);
      await Promise.all([`users/${user}`, ...[room, own, given].map((topic) => `topics/${topic}`)].map((target) => store(target, number)));
    };
    const isWhole = () => until(() => got, { inbox: numbers, [room]: numbers, [own]: numbers, [given]: numbers });
    const { gateway } = seen;
    await drain(gateway, () => pushNext().then(() => seen.gateway !== gateway));
    await isWhole();

    client.disconnect();
    await pushNext();
    client.connect();
    await pushNext();
    await client.ready();
    await call(`users/${user}/subscribe`, { topics: [given] });
    await isWhole();

    // A close by a service ends the resume state, too.
    const lost = new Promise((resolve) => client.once('disconnected', resolve));
    await call(`users/${user}/disconnect`, {});
    await lost;
    await pushNext();
    client.connect();
    await client.ready();
    await Promise.all([call(`users/${user}/subscribe`, { topics: [given] }), pushNext()]);
    await pushNext();
    await isWhole();
  });

  test(`${transport}: streams whose rule came while the client was away begin with a gap, and new ones without`, async () => {
    const user = `dan-${transport}`;
    const named = (kind: string): string => `late-${user}:${kind}`;
    const [first, own, newest, given, added] = [named('first'), named('own'), named('newest'), named('given'), `kept:new-${user}`];
    const { client, got, seen } = create(transport, user, { topics: [first], token: mint(user, first, 'kept:*') });
    const room = client.subscribe(own, { token: mintForTopic(user, own) });
    await client.ready();
    await call(`users/${user}/subscribe`, { topics: [given] });
    await until(() => room.state, 'subscribed');
    // A close by a service ends the resume state.
    const lost = new Promise((resolve) => client.once('disconnected', resolve));
    await call(`users/${user}/disconnect`, {});
    await lost;
    await call(`message-rules/${user}`, { topics: [named('*')] }, 'PUT');
    await Promise.all([first, own, newest, given].map((topic) => store(`topics/${topic}`, 1)));
    client.connect();
    await client.ready();
    await call(`users/${user}/subscribe`, { topics: [given] });
    client.subscribe(added);
    client.subscribe(newest, { last: 1, token: mintForTopic(user, newest) });
    await until(() => [first, own, given, added, newest].every((topic) => seen.synced.has(topic)), true);
    assert.deepEqual(got, { [first]: ['no_position'], [own]: ['no_position'], [given]: ['no_position'], [newest]: [1] });
  });

  test(`${transport}: a visit starts with \`last\`, at \`since\`, or where the one before has ended`, async () => {
    const [user, topic] = [`ben-${transport}`, `kept:ben-${transport}`];
    const items = new Map<string, string>();
    const positionStorage: ResumeStorage = {
      getItem: (key) => items.get(key) ?? null,
      setItem: (key, value) => items.set(key, value),
      removeItem: (key) => items.delete(key),
    };
    const start = { remember: true, last: 2 };
    const positions: string[] = [];
    for (const [sent, expected] of [[[1, 2, 3], [2, 3]], [[4, 5, 6], [4, 5, 6]]] as const) {
      for (const number of sent) {
        await store(`users/${user}`, number);
        positions.push((JSON.parse(await store(`topics/${topic}`, number)) as { position: string }).position);
      }
      const { client, got, seen } = create(transport, user, { inbox: start, positionStorage });
      client.subscribe(topic, start);
      await until(() => [...seen.synced.values()], [true, true]);
      assert.deepEqual(got, { inbox: expected, [topic]: expected });
      client.disconnect();
    }

    const { client, got, seen } = create(transport, user, { inbox: { since: 'nonsense' } });
    const first = client.subscribe(topic, { since: positions[3] });
    client.subscribe(topic, { presence: true }).release();
    client.subscribe('plain', { last: 1 });
    await until(() => seen.synced.size, 3);
    first.release();
    client.subscribe(topic, { last: 3 });
    await until(() => got, { inbox: ['invalid_position'], plain: ['not_stored'], [topic]: [5, 6, 4, 5, 6] });

    // The gateway still has its last read in memory, which ends before this message.
    await store(`topics/${topic}`, 7);
    await until(() => got[topic]?.splice(0).at(-1), 7);
    client.unsubscribe(topic);
    await new Promise((resolve) => client.subscribe(topic, { last: 3 }).once('synced', resolve));
    assert.deepEqual(got[topic], [5, 6, 7]);
  });

  test(`${transport}: replies, presence, new tokens and large frames reach the gateway`, async () => {
    const user = `cem-${transport}`;
    const { client } = create(transport, user);
    const room = client.subscribe('plain', { presence: true });
    await until(() => room.members.has(user), true);
    client.on('push', ({ reply }) => {
      reply('é'.repeat(20_000));
    });
    const asked = { data: 1, ack: 'client', store: true, timeout_ms: Math.min(cluster.patienceMs, 60_000) };
    assert.match(await call(`users/${user}/push`, asked), /é{20000}/);
    await client.refresh(mint(user, 'plain', 'new'));
    const added = client.subscribe('new');
    await until(() => added.state, 'subscribed');
    // The gateway has no upstream service, and says so.
    for (const sent of await Promise.allSettled([1, 2, 3].map(() => client.send('large', 'x'.repeat(60_000))))) {
      assert.match(sent.status === 'rejected' ? String(sent.reason) : '', /upstream/);
    }
  });
}
