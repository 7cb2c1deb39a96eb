/** Acknowledgements of pushes whose reply is lacking. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { latest, pass, push, start, useFakeTime } from './fake-gateway.js';

useFakeTime();

const asks = (seq: number, fields: object = {}) => push(seq, { ack: true, ...fields });
const acks = () => latest().frames('ack').map(({ seq, data, errors }) => [seq, data, errors]);
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

test('an overtaken listener is named, and the application learns that its reply was late', async () => {
  const [client] = await start();
  await latest().welcome();
  const errors: string[] = [];
  client.on('error', ({ code }) => errors.push(code));
  client.on('push', async ({ seq, reply }) => {
    if (seq === 1) await sleep(3000);
    reply(seq);
    reply('a second reply is no error');
  });
  await latest().receive(asks(1), asks(2));
  await pass(1500);
  assert.deepEqual([acks(), errors], [[[2, 2, { 1: 'missing' }]], []]);
  await pass(1500);
  assert.deepEqual([acks().length, errors], [1, ['too_late', 'too_late']]);
});

test('a slow listener that delays no other push has all the time', async () => {
  const [client] = await start();
  await latest().welcome();
  client.on('push', ({ seq, reply }) => sleep(seq === 1 ? 100 : 5000).then(() => { reply(seq); }));
  await latest().receive(asks(1), asks(2));
  for (const ms of [100, 1500, 3400]) await pass(ms);
  assert.deepEqual(acks(), [[1, 1, {}], [2, 2, {}]]);
});

test('many errors take few frames, each of a limited size', async () => {
  const [client] = await start();
  await latest().welcome();
  client.on('push', ({ reply }) => {
    assert.throws(() => { reply(1n); });
  });
  await latest().receive(...Array.from({ length: 1000 }, (_, index) => asks(index + 1)));
  await pass(25);
  const counts = acks().map(([, , errors]) => Object.values(errors as object).filter((error) => error === 'invalid').length);
  assert.deepEqual(counts, [1, 256, 256, 256, 231]);
});

test('a push that reaches no listener is named by the next acknowledgement', async () => {
  const [client] = await start();
  await latest().welcome();
  client.subscribe('room', { last: 5 });
  await latest().receive(asks(1, { topic: 'room', position: 'p1' }));
  assert.deepEqual(acks(), []);
  await latest().receive(asks(2));
  await latest().receive(asks(3, { id: push(2).id }));
  await pass(25);
  assert.deepEqual(acks(), [[2, undefined, { 1: 'missing' }], [3, undefined, { 3: 'missing' }]]);
});
