/** Answers between servers of Socket.IO: each goes only to its asker, and only that one takes it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openReadyServer, openRelay, openServer } from './socket-io-testbed.js';
import { LIMIT, PATIENCE_MS, apis, connectClient, eventually, openRegistry } from './testbed.js';

/** @import { TestContext } from 'node:test' */

const BASE = '$socket.io';

/** Address of the stand-in. */
const ADDRESS = `${BASE}@peer`;

/**
 * Stand-in for a server that sends all its messages to all servers. It answers the exchange of
 * patterns, and leaves the other questions to the test.
 * @param {TestContext} t
 */
async function openStandIn(t) {
  /** @type {any[]} */
  const received = [];
  /** @param {any} message */
  const receive = (message) => {
    if (message.isOfTest) return;
    if (message.kind === 'patterns') answer(message, { data: ['t:*'] });
    else received.push(message);
  };
  const { registry } = openRegistry(t, { onMessage: ({ data }) => /** @type {any[]} */ (data).forEach(receive) });

  /** @type {(question: any, ...answers: object[]) => Promise<void>} */
  const answer = ({ ask }, ...answers) =>
    tellAll(...answers.map((fields) => ({ kind: 'answer', re: ask[1], from: registry.session, ...fields })));

  /** @type {(count: number) => Promise<any[]>} */
  const take = async (count) => {
    await eventually(() => assert.equal(received.length, count));
    return received.splice(0);
  };

  await connectClient(registry, 'peer', [BASE, ADDRESS]);
  return { answer, take, registry };
}

/** @param {object[]} messages */
async function tellAll(...messages) {
  const data = messages.map((message) => ({ ...message, isOfTest: true }));
  const items = [{ sessions_of: [BASE], event: 'socket.io', data, timeout_ms: PATIENCE_MS }];
  const response = await fetch(`${apis[0]}/v1/push:batch`, { method: 'POST', body: JSON.stringify({ items }) });
  assert.ok(response.ok, await response.text());
}

/** @param {string} id */
function socketOf(id) {
  return { id, handshake: { auth: { secret: id } }, rooms: [], data: {} };
}

test('servers that do the same work take only their own answers', LIMIT, async (t) => {
  const peer = await openStandIn(t);
  const servers = { ann: await openReadyServer(t), bob: await openReadyServer(t) };

  const results = Object.entries(servers).map(async ([name, { io }]) => {
    const operator = io.in(name).timeout(PATIENCE_MS);
    const [sockets, replies] = await Promise.all([operator.fetchSockets(), operator.emitWithAck('secret')]);
    return [sockets.map(({ handshake }) => handshake.auth.secret), replies];
  });
  for (const question of await peer.take(4)) {
    const [name] = question.rooms;
    if (question.kind === 'sockets') await peer.answer(question, { data: [socketOf(name)] });
    else await peer.answer(question, { data: 1 }, { kind: 'ack', data: name });
  }

  assert.deepEqual(await Promise.all(results), [[['ann'], ['ann']], [['bob'], ['bob']]]);
});

test('an answer has no fallback, and shares no push with an emit', LIMIT, async (t) => {
  const peer = await openStandIn(t);
  const relay = await openRelay(t);
  const { io } = await openReadyServer(t, { apis: relay.url });
  io.on('poll', (answer) => {
    io.emit('before');
    answer('secret');
    io.emit('after');
  });

  await tellAll({ kind: 'server', data: ['poll'], ask: [ADDRESS, 7] });
  const [, { re, data }] = await peer.take(3);
  assert.deepEqual([re, data], [7, 'secret']);

  const pushes = relay.frames.filter(({ type }) => type === 'push').map(({ body }) => body);
  const { sessions_of: topics, fallback } = pushes.find((push) => JSON.stringify(push).includes('secret'));
  assert.deepEqual([topics, fallback], [[ADDRESS], undefined]);
  await io.close();
});

test('a list takes no answer of another form, or of a session that was not asked', LIMIT, async (t) => {
  const peer = await openStandIn(t);
  const { io, log } = await openReadyServer(t);

  const sockets = io.in('room').fetchSockets();
  const [question] = await peer.take(1);
  await peer.answer(question, { from: 's-0', data: [socketOf('unasked')] });
  await peer.answer(question, {}, { data: ['t:*'] }, { data: [null] }, { kind: 'ack', data: [socketOf('ack')] });
  await peer.answer(question, { data: [socketOf('right')] });

  assert.deepEqual((await sockets).map(({ id }) => id), ['right']);
  assert.match(log.join(), /malformed/);
});

test('an emit counts each server that it has asked once, and no other', LIMIT, async (t) => {
  const peer = await openStandIn(t);
  const { adapter } = (await openReadyServer(t)).io.of('/');
  /** @type {unknown[]} */
  const heard = [];
  const hear = (/** @type {unknown} */ value) => void heard.push(value);

  const options = { rooms: new Set(['room']), flags: { timeout: PATIENCE_MS } };
  adapter.broadcastWithAck({ type: 2, data: ['question'] }, options, hear, hear);
  // The count follows the receipt, which names the sessions that were asked.
  await adapter.serverCount();

  const [question] = await peer.take(1);
  await peer.answer(question, { from: 's-0', data: 5 }, { from: 's-0', kind: 'ack', data: 'unasked' });
  await peer.answer(question, { data: [] }, { data: 1 }, { data: 1 }, { kind: 'ack', data: 'right' });
  await eventually(() => assert.ok(heard.includes('right')));
  assert.deepEqual(heard, [0, 1, 'right']);
});

test('an emit stops waiting for a server that ends before it has counted its clients', LIMIT, async (t) => {
  const peer = await openStandIn(t);
  const { io } = await openReadyServer(t);

  const replies = io.timeout(PATIENCE_MS).emitWithAck('question');
  await peer.take(1);
  await peer.registry.close();
  assert.deepEqual(await replies, []);
});

test('a list times out with the text of the Redis adapter', LIMIT, async (t) => {
  await openStandIn(t);
  const { io } = await openReadyServer(t);

  const message = 'timeout reached while waiting for fetchSockets response';
  await assert.rejects(io.timeout(1).fetchSockets(), { message });
});

test('an exchange of patterns survives answers without patterns', LIMIT, async (t) => {
  /** @type {any[]} */
  const questions = [];
  const { registry } = openRegistry(t, { onMessage: ({ data }) => questions.push(.../** @type {any[]} */ (data)) });
  await connectClient(registry, 'silent', [BASE]);
  const { log } = await openServer(t);
  await eventually(() => assert.ok(questions.length > 0));

  const from = registry.session;
  const answer = { kind: 'answer', re: questions[0].ask[1], from };
  await tellAll(answer, { kind: 'patterns', from }, { ...answer, data: [] });
  await eventually(() => assert.match(log.join(), /malformed/));
});
