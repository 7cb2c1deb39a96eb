/** Clients of Socket.IO that do not read. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { connect, openReadyServer } from './socket-io-testbed.js';
import { LIMIT, PATIENCE_MS, eventually, range, service, untilOutcome } from './testbed.js';

/** @import { TestContext } from 'node:test' */

/** Message of 1 MB, and the numbers of them that exceed the buffers of a socket, and all limits. */
const FLOOD = { data: 'x'.repeat(1_000_000), beyondSocket: 20, beyondLimit: 56 };

/**
 * Server with one client that has stopped reading. No ping ends that client.
 * @param {TestContext} t
 * @param {string} [user]
 */
async function stalledClient(t, user) {
  // The server could not close before its client has.
  const ending = new AbortController();
  t.after(() => ending.abort());

  const server = await openReadyServer(t, {}, { pingInterval: 60 * PATIENCE_MS });
  const client = await connect(t, server.url, { user });
  if (user) await eventually(async () => assert.ok((await service.user(user)).online));

  const { ws } = /** @type {any} */ (client.socket.io.engine.transport);
  ws.pause();
  ending.signal.addEventListener('abort', () => ws.terminate());
  return { ...server, client, resume: () => ws.resume() };
}

/**
 * @param {string} user
 * @param {number} count
 */
async function flood(user, count) {
  for (const data of Array(count).fill(FLOOD.data)) await service.pushToUser(user, { data, ack: 'none' });
}

test('a push counts as written only when the client has room for it', LIMIT, async (t) => {
  const user = randomUUID();
  const { client, resume } = await stalledClient(t, user);

  await flood(user, FLOOD.beyondSocket);
  assert.notEqual((await service.pushToUser(user, { data: 1, timeoutMs: 300 })).outcome, 'delivered');

  resume();
  await untilOutcome('delivered', () => service.pushToUser(user, { data: 2 }));
  await eventually(() => assert.deepEqual(client.events.at(-1), ['message', 2]));
});

test('a client that falls behind its pushes loses its connection, so that it returns', LIMIT, async (t) => {
  const user = randomUUID();
  const { io } = await stalledClient(t, user);

  await flood(user, FLOOD.beyondLimit);
  await eventually(async () => assert.equal((await service.user(user)).online, false));
  await eventually(() => assert.equal(io.engine.clientsCount, 0));
});

test('a client that falls behind the emits loses its connection', LIMIT, async (t) => {
  const { io, log } = await stalledClient(t);
  const [connection] = Object.values(/** @type {any} */ (io.engine).clients);

  // The queue is filled again after each batch that the socket still takes.
  await eventually(() => {
    const missing = FLOOD.beyondLimit - connection.writeBuffer.length;
    for (let count = 0; count < missing; count++) io.local.emit('fill', FLOOD.data);
    assert.equal(io.engine.clientsCount, 0);
  });
  assert.match(`${log}`, /reads too slowly/);
});

test('a client that reads gets a burst of emits beyond the limit', LIMIT, async (t) => {
  const { io, url } = await openReadyServer(t);
  const { events } = await connect(t, url);

  for (const number of range(FLOOD.beyondLimit)) io.local.emit('fill', number, FLOOD.data);
  await eventually(() => assert.equal(events.length, FLOOD.beyondLimit));
});

test('a push to a client that polls counts as written', LIMIT, async (t) => {
  const user = randomUUID();
  const { url } = await openReadyServer(t);
  const { events } = await connect(t, url, { user }, 'polling');

  for (const data of range(3)) await untilOutcome('delivered', () => service.pushToUser(user, { data }));
  await eventually(() => assert.deepEqual(events.at(-1), ['message', 2]));
});
