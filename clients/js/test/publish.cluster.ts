/** Messages between clients, their status and their rate, with real gateways. */

import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';

import { type Options, Switchboard, type SwitchboardError, type Transport } from 'switchboard-client';
import { WebSocket } from 'ws';

import { cluster, drain, sign, until } from './service.js';
import { transports } from './transport.js';

const clients: Switchboard[] = [];

afterEach(() => {
  for (const client of clients.splice(0)) client.disconnect();
});

const tokenOf = (sub: string, claims: object = {}) => sign({ sub, subscribe: ['*'], publish: ['room:*'], presence: true, ...claims });
const codeOf = (promise: Promise<unknown>) => promise.then(String, (error: unknown) => (error as SwitchboardError).code);

/** Starts a client at one gateway, and records its errors and lost connections. */
function open(user: string, gateway: number, options: Options = {}) {
  const settings = { WebSocket, transports, token: tokenOf(user), timeout: cluster.patienceMs, ...options };
  const client = new Switchboard(cluster.urls[gateway] ?? '', settings);
  const troubles: unknown[] = [];
  const seen = { connection: '', gateway: '' };
  clients.push(client);
  client.connect();
  client.on('connected', (event) => Object.assign(seen, event));
  client.on('error', ({ code, closeCode }) => troubles.push(closeCode ?? code)).on('connecting', ({ code }) => troubles.push(code));
  return { client, troubles, seen };
}

for (const transport of ['websocket', 'sse'] satisfies Transport[]) {
  test(`${transport}: a subscriber gets published messages with their sender`, async () => {
    const [ann, bob] = [open('ann', 0, { transports: [transport] }), open('bob', 1, { transports: [transport] })];
    const topic = `room:${transport}`;
    const [mine, theirs] = [ann.client.subscribe(topic), bob.client.subscribe(topic)];
    const got: unknown[] = [];
    for (const room of [mine, theirs]) room.on('publication', ({ event, data, from, volatile }) => got.push([event, data, from, volatile]));
    bob.client.on('push', ({ event }) => got.push(`${String(event)} of a service`));
    await until(() => [mine.state, theirs.state], ['subscribed', 'subscribed']);
    const from = { user: 'ann', connection: ann.seen.connection };
    const messages = [['cursor', 1, from, true], ['line', 2, from, false], ['cursor', 3, from, true], ['cursor', 3, from, true]] as const;
    for (const [event, data, , volatile] of messages) assert.equal(await mine.publish(event, data, { volatile }), true);
    await until(() => got, messages);

    const refused = [ann.client.publish('news', 'line'), mine.publish('line', 'x'.repeat(17_000)), ann.client.publish('news', 'cursor', 1, { volatile: true })];
    assert.deepEqual([await Promise.all(refused.map(codeOf)), ann.troubles], [['forbidden', 'too_large', 'false'], ['forbidden']]);
  });
}

test('messages that have waited for the connection stay within the limits of the gateway', async () => {
  const { client, troubles } = open('cleo', 0);
  const sends = Array.from({ length: 270 }, (_, index) => codeOf(client.send('cursor', index)));
  const publishes = Array.from({ length: 130 }, (_, index) => codeOf(client.publish('room:flush', 'line', index)));
  // This cluster has no upstream service, which the gateway says for each frame that it has read.
  assert.deepEqual(new Set(await Promise.all(sends)), new Set(['not_implemented']));
  assert.deepEqual([new Set(await Promise.all(publishes)), troubles], [new Set(['true']), []]);
});

test('others see a new status and new meta, which both outlast a drain', async () => {
  const [dora, emil] = [open('dora', 0), open('emil', 1, { presenceGrace: 0 })];
  dora.client.subscribe('room:status');
  const room = emil.client.subscribe('room:status', { presence: true });
  const leaves: unknown[] = [];
  room.on('members', (event) => leaves.push(...event.leaves));
  dora.client.setStatus({ away: true });
  await until(() => room.members.get('dora'), { user: 'dora', status: { away: true } });
  await dora.client.refresh(tokenOf('dora', { meta: { name: 'Dora' } }));
  const expected = { user: 'dora', status: { away: true }, meta: { name: 'Dora' } };
  await until(() => room.members.get('dora'), expected);

  const { gateway } = dora.seen;
  await drain(gateway, () => dora.seen.gateway !== gateway);
  await until(() => [room.presence.get(dora.seen.connection), room.presence.size], [expected, 2]);
  dora.client.setStatus(null);
  await until(() => room.members.get('dora'), { user: 'dora', meta: { name: 'Dora' } });
  assert.deepEqual([leaves, dora.troubles], [[], []]);
});

test('a token in the quotes of JSON connects, and the 17th connection learns of the limit', async () => {
  const tabs = Array.from({ length: 16 }, () => open('finn', 1, { token: undefined, getToken: () => JSON.stringify(tokenOf('finn')) }));
  await Promise.all(tabs.map(({ client }) => client.ready()));
  const { troubles } = open('finn', 1);
  await until(() => troubles[0], 4105);
});
