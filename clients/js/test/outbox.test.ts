/** Messages of the application on their way out: `send`, `publish`, and the rate of frames. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Switchboard, type SwitchboardError } from 'switchboard-client';

import { FakeSocket, latest, pass, push, reconnect, settled, start, useFakeTime, WELCOME } from './fake-gateway.js';

useFakeTime();

const VOLATILE = { volatile: true };
const numbers = (count: number) => Array.from({ length: count }, (_, index) => index);
const sentData = (type: string) => latest().frames(type).map(({ data }) => data);
const outcome = (promise: Promise<unknown>) => promise.then(() => 'ok', (error: unknown) => (error as SwitchboardError).code);

/** Lets this time pass, while the gateway answers every request. */
async function serve(ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= 10) {
    await latest().confirmAll();
    await pass(10);
  }
}

/** Asserts that a token bucket of a gateway would have let these frames pass. */
function assertWithin(rate: number, burst: number, type?: string): void {
  const times = latest().sentAt.filter((_, index) => !type || latest().sent[index]?.type === type);
  let [tokens, last] = [burst, 0];
  for (const [index, time] of times.entries()) {
    tokens = Math.min(burst, tokens + ((time - last) * rate) / 1000) - 1;
    last = time;
    assert.ok(tokens >= 0, `frame ${String(index)} exceeds the rate`);
  }
}

test('the flush after an outage stays below the rate, together with replies and subscriptions', async () => {
  for (const rate of [100, 400]) {
    const [client] = await start();
    client.on('push', ({ seq, reply }) => { reply(seq); });
    for (const topic of numbers(60)) client.subscribe(String(topic), { token: 'own' });
    const results = numbers(450).map((number) => outcome(client.send('cursor', number)));
    await latest().welcome({ frames_per_s: rate });
    await latest().receive(...numbers(150).map((number) => push(number + 1, { ack: true })));
    await serve(rate === 400 ? 2000 : 7000);
    assertWithin(rate, rate);
    assert.deepEqual(sentData('send'), numbers(450));
    assert.deepEqual([latest().frames('ack').length, latest().frames('subscribe').length], [150, 60]);
    assert.deepEqual(new Set(await Promise.all(results)), new Set(['ok']));
    client.disconnect();
  }
});

test('published messages keep their order and their own rate', async () => {
  const [client] = await start();
  const room = client.subscribe('room');
  const results = numbers(200).map((number) => room.publish('line', number));
  await latest().welcome();
  await serve(3500);
  assertWithin(50, 100, 'publish');
  assert.deepEqual({ ...latest().frames('publish')[0], id: 0 }, { type: 'publish', id: 0, topic: 'room', event: 'line', data: 0 });
  assert.deepEqual([sentData('publish'), new Set(await Promise.all(results))], [numbers(200), new Set([true])]);
});

test('a stalled connection takes few messages, and the others go with the next one', async () => {
  const [client] = await start();
  await latest().welcome();
  const results = numbers(40).map((number) => outcome(client.send('line', number)));
  await pass(1000);
  await pass(1000);
  assert.deepEqual(sentData('send'), numbers(32));
  await reconnect();
  await latest().welcome();
  await serve(10);
  assert.deepEqual(sentData('send'), numbers(40).slice(32));
  assert.deepEqual(await Promise.all(results), numbers(40).map((number) => (number < 32 ? 'connection_lost' : 'ok')));
});

test('the wait of messages is limited in number and time, and ends with the login', async () => {
  const [client] = await start({ timeout: 3000 });
  const results = numbers(1025).map(() => outcome(client.publish('room', 'line')));
  assert.equal(await results.pop(), 'overloaded');
  await pass(3000);
  assert.deepEqual(new Set(await Promise.all(results)), new Set(['timeout']));
  const secret = outcome(client.send('of alice'));
  client.reset({ user: 'carol' });
  client.connect();
  await pass(0);
  await latest().welcome({ user: 'carol' });
  assert.deepEqual([await secret, latest().frames('send')], ['disconnected', []]);
});

test('a volatile message is dropped while the client is offline', async () => {
  const [client, events] = await start();
  const both = (data: string) => Promise.all([client.publish('room', 'cursor', data, VOLATILE), client.send('cursor', data, VOLATILE)]);
  const early = both('early');
  await latest().welcome();
  const live = both('live');
  await latest().confirmAll();
  assert.deepEqual([sentData('publish'), sentData('send'), latest().frames('publish')[0]?.volatile], [['live'], ['live'], true]);
  const lost = both('lost');
  await settled();
  client.disconnect();
  const dropped = [false, undefined];
  assert.deepEqual(await Promise.all([early, live, lost, both('late')]), [dropped, [true, undefined], dropped, dropped]);
  assert.deepEqual(events.filter((event) => event.startsWith('error')), []);
});

test('volatile messages are dropped above the rate, and leave room for the others', async () => {
  const [client] = await start();
  await latest().welcome();
  const results = [];
  for (const number of numbers(400)) {
    results.push(client.publish('room', 'cursor', number, VOLATILE));
    if (number === 300) results.push(client.publish('room', 'line', 'text'));
    await serve(10);
  }
  assertWithin(50, 100, 'publish');
  const sent = sentData('publish');
  assert.ok(sent.length > 200 && sent.length < 250 && sent.includes('text'), String(sent.length));
  assert.equal((await Promise.all(results)).filter(Boolean).length, sent.length);

  for (const number of numbers(30)) void client.send('cursor', number, VOLATILE);
  void outcome(client.send('line', 'text'));
  await settled();
  assert.deepEqual(sentData('send'), [...numbers(16), 'text']);
});

test('a refusal rejects a message, and is an error event for a volatile one', async () => {
  const [client, events] = await start();
  await latest().welcome();
  const results = [
    outcome(client.publish('secret', 'line')),
    client.publish('secret', 'cursor', 1, VOLATILE),
    client.publish('room', 'cursor', 1n, VOLATILE),
  ];
  await latest().confirmAll(() => 'forbidden');
  assert.deepEqual([await Promise.all(results), events.slice(2)], [['forbidden', false, false], ['error bad_request', 'error forbidden']]);
});

test('a call waits for a connect() in the same task, as the effects of React make it', async () => {
  const client = new Switchboard('ws://one/ws', { user: 'alice', WebSocket: FakeSocket });
  const calls = () => Promise.all([client.send('join', 1), client.publish('room', 'hello'), client.ready()].map(outcome));
  assert.deepEqual(await calls(), ['disconnected', 'disconnected', 'disconnected']);
  const results = calls();
  client.connect();
  // StrictMode runs the effect of the provider twice.
  client.disconnect();
  client.connect();
  await pass(0);
  await latest().welcome();
  await latest().confirmAll();
  assert.deepEqual([await results, sentData('send')], [['ok', 'ok', 'ok'], [1]]);
});

test('publish gives false if some gateways or connections did not take the message', async () => {
  const [client] = await start();
  const result = client.publish('room', 'line');
  await latest().welcome();
  await latest().confirm('publish', { data: { failed: 1 } });
  assert.equal(await result, false);
});

test('publish refuses bytes, also inside its data, and send takes them', async () => {
  const [client] = await start();
  const errors: string[] = [];
  client.on('error', ({ code, message }) => errors.push(`${code} ${message}`));
  await latest().welcome();
  const bytes = Uint8Array.of(1, 2);
  const refused = [bytes, bytes.buffer, new Blob([bytes]), Buffer.from(bytes), { files: [bytes] }];
  const refusal = { code: 'bad_request', message: /binary/, temporary: false };
  const checks = refused.map((data) => assert.rejects(client.subscribe('room').publish('file', data), refusal));
  const results = [client.publish('room', 'file', bytes, VOLATILE), client.publish('room', 'list', [1, 2]), outcome(client.send('file', bytes))];
  await latest().confirmAll();
  await Promise.all(checks);
  assert.deepEqual([await Promise.all(results), sentData('publish'), sentData('send')], [[false, true, 'ok'], [[1, 2]], [{ 0: 1, 1: 2 }]]);
  assert.match(errors.join('\n'), /^bad_request .*binary.*$/);
});

test('no message or status is written before welcome: at the start, after a loss and in a move', async () => {
  const [client] = await start();
  const drain = async () => {
    await latest().receive({ type: 'goodbye', code: 4200, reason: 'drain', after_ms: 0, reconnect: true });
    await pass(0);
  };
  for (const [round, begin] of [settled, reconnect, drain].entries()) {
    await begin();
    const socket = latest();
    await socket.receive({ type: 'hello', frame_bytes_max: 65_536 });
    void outcome(client.publish('room', 'line', round));
    void client.publish('room', 'cursor', round, VOLATILE);
    client.setStatus(round);
    await pass(200);
    assert.deepEqual(socket.sent.map(({ type }) => type), ['connect']);
    await socket.receive(WELCOME);
    await socket.confirmAll();
    // During a move, the message goes over the old connection.
    assert.deepEqual([sentData('status'), sentData('publish')], [[round], begin === drain ? [] : [round]]);
  }
});

test('a message with an unknown option is refused, because it would reach more receivers than meant', async () => {
  const [client] = await start();
  const room = client.subscribe('room');

  for (const options of [{ to: 'alice' }, { users: [] }, { ...VOLATILE, except: ['c-1-1'] }] as object[]) {
    const attempts = [client.publish('room', 'said', 1, options), room.publish('said', 1, options), client.send('said', 1, options)];
    const outcomes = Promise.all(attempts.map(outcome));
    await serve(10);
    assert.deepEqual(await outcomes, ['bad_request', 'bad_request', 'bad_request']);
  }
  assert.deepEqual([sentData('publish'), sentData('send')], [[], []]);
});
