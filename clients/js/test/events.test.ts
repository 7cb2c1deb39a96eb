/** Publications of other clients, listeners for one event name, and followed users. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { latest, pass, push, reconnect, start, useFakeTime } from './fake-gateway.js';

useFakeTime();

const from = { user: 'bob', connection: 'c-2' };
const volatile = (seq: number, data: string) => push(seq, { id: `v-${data}`, data, from, volatile: true });

test('a publication names its sender, and a volatile one stands outside the numbering', async () => {
  const [client] = await start();
  const got: unknown[] = [];
  client.on('push', ({ data }) => got.push(data));
  client.on('publication', (event) => got.push([event.data, event.from.user, event.volatile]));
  await latest().welcome();
  await latest().receive(volatile(0, 'a'), push(1), volatile(1, 'b'), volatile(1, 'b'), push(2, { from }));
  assert.deepEqual(got, [['a', 'bob', true], 1, ['b', 'bob', true], [2, 'bob', false]]);
  await reconnect();
  assert.deepEqual((await latest().welcome())?.resume, { token: 'again', seq: 2 });
});

test('a publication reaches no listener for pushes, and a push none for publications', async () => {
  const [client] = await start();
  const got: string[] = [];
  const room = client.subscribe('room');
  client.on('push', ({ data }) => got.push(`push ${String(data)}`)).on('publication', ({ data }) => got.push(`publication ${String(data)}`));
  room.on('push', ({ data }) => got.push(`room push ${String(data)}`)).on('publication', ({ data }) => got.push(`room publication ${String(data)}`));
  for (const source of [client, room]) source.onEvent('order', (data) => got.push(`order ${String(data)}`));
  await latest().welcome();

  const order = { topic: 'room', event: 'order' };
  await latest().receive(push(1, { ...order, from }), { ...volatile(1, 'a'), ...order });
  assert.deepEqual(got.splice(0), ['publication 1', 'room publication 1', 'publication a', 'room publication a']);
  await latest().receive(push(2, order));
  assert.deepEqual(got, ['push 2', 'order 2', 'room push 2', 'order 2']);
});

test('volatile pushes cause no receipts, and do not displace the IDs of other pushes', async () => {
  const [client, events] = await start();
  client.on('publication', ({ id }) => events.push(id));
  await latest().welcome();
  await latest().receive(push(1));
  await pass(1000);
  await latest().receive(...Array.from({ length: 600 }, (_, index) => volatile(1, String(index))));
  assert.deepEqual([events.length, latest().frames('ack')], [603, []]);
  await reconnect();
  await latest().welcome();
  await latest().receive(push(1));
  assert.equal(events.at(-1), 'connected');
});

test('a listener for an event name gets only those pushes, and can reply late', async () => {
  const [client] = await start();
  const got: string[] = [];
  const stop = client.onEvent('line', (data, { topic }) => got.push(`client ${String(data)} ${String(topic)}`));
  client.subscribe('room').onEvent('line', async (data, { reply }) => {
    await new Promise((resolve) => setTimeout(resolve, 100));
    reply(data);
  });
  await latest().welcome();
  await latest().receive(push(1, { event: 'line' }), push(2, { event: 'error', topic: 'room' }), push(3));
  await latest().receive(push(4, { event: 'line', topic: 'room', ack: true }));
  stop();
  await latest().receive(push(5, { event: 'line' }));
  await pass(100);
  assert.deepEqual(got, ['client 1 undefined', 'client 4 room']);
  assert.deepEqual(latest().frames('ack').map(({ data }) => data), [4]);
});

test('the client knows the state of followed users', async () => {
  const [client] = await start();
  const states = () => ['bob', 'eve', 'tom'].map((user) => client.isOnline(user));
  client.follow(['bob', 'eve', 'tom']);
  await latest().welcome();
  await latest().receive({ type: 'users', online: ['bob'], offline: ['eve'] });
  assert.deepEqual(states(), [true, false, undefined]);
  client.unfollow(['bob']);
  await latest().receive({ type: 'users', online: ['bob', 'eve'], offline: [] });
  assert.deepEqual(states(), [undefined, true, undefined]);
});

test('an integer names the same user as its digits', async () => {
  const [client] = await start({ user: 7 });
  client.follow([1, 2, '2']);
  assert.equal((await latest().welcome({ user: '7' }))?.user, '7');
  await latest().receive({ type: 'users', online: ['1'], offline: ['2'] });
  assert.deepEqual(latest().frames('follow').map(({ users }) => users), [['1', '2']]);
  assert.deepEqual([1, '1', 2].map((user) => client.isOnline(user)), [true, true, false]);
  client.unfollow([2]);
  await pass(0);
  assert.deepEqual(latest().frames('unfollow').map(({ users }) => users), [['2']]);
  client.reset({ user: 0 });
  client.connect();
  await pass(0);
  assert.equal((await latest().welcome({ user: '0' }))?.user, '0');
});
