/** Packets for a client whose join gets no answer. These tests run with every Socket.IO 4. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { JoinWaits } from '../src/socket-io/join-waits.js';
import { adapterOf, connect, openReadyServer, openRelay } from './socket-io-testbed.js';
import { LIMIT, eventually } from './testbed.js';

/** @import { Socket } from 'socket.io' */

/**
 * Server behind a relay, with the default wait and one client.
 * @param {import('node:test').TestContext} t
 */
async function openScene(t) {
  // The server needs the relay for the end of its session.
  t.after(() => mend());
  const relay = await openRelay(t);
  const mend = () => {
    if (relay.dropsAnswers) relay.cut();
    relay.dropsAnswers = false;
    relay.refuses = false;
  };

  const onMissed = (/** @type {Socket} */ socket) => socket.emit('missed');
  const { io, url } = await openReadyServer(t, { apis: relay.url, joinWaitMs: undefined, onMissed });
  const other = io.of('/other');
  await /** @type {ReturnType<typeof adapterOf>} */ (other.adapter).ready();

  const client = await connect(t, url);
  const [socket] = io.sockets.sockets.values();
  assert.ok(socket);
  return { relay, mend, io, other, client, socket };
}

function newRoom() {
  return `t:${randomUUID()}`;
}

/** @param {Socket} socket */
function emitsAtOnce(socket) {
  let isWritten = false;
  socket.conn.once('packetCreate', () => (isWritten = true));
  socket.emit('local');
  return isWritten;
}

/**
 * @param {Socket} socket
 * @param {string} room
 */
async function assertEmitOvertakesJoin(socket, room) {
  const joined = Promise.resolve(socket.join(room)).then(() => 'joined');
  const written = new Promise((resolve) => {
    socket.conn.on('packetCreate', ({ data }) => `${data}`.includes(room) && resolve('written'));
  });

  socket.emit(room);
  assert.equal(await Promise.race([written, joined]), 'written');
}

test('only the first join without an answer delays packets, and the other servers learn of each', LIMIT, async (t) => {
  const { relay, mend, io, client, socket } = await openScene(t);
  const [first, second] = [newRoom(), newRoom()];

  relay.dropsAnswers = true;
  await assertEmitOvertakesJoin(socket, first);
  // An answer that was on its way counts as a sign of life during that join.
  await assertEmitOvertakesJoin(socket, newRoom());
  socket.join(second);
  assert.ok(emitsAtOnce(socket));
  for (const room of [first, second]) {
    await eventually(() => assert.ok(relay.frames.some(({ body }) => JSON.stringify(body?.data)?.includes(room))));
  }

  mend();
  await eventually(() => assert.deepEqual(client.events.at(-1), ['missed']));
  await eventually(() => {
    const { healthy, pendingChanges } = adapterOf(io).status();
    assert.ok(healthy && pendingChanges === 0);
  });
  socket.join(newRoom());
  assert.ok(!emitsAtOnce(socket));
});

test('while only the directory is silent, packets wait just for the announcement', LIMIT, async () => {
  const session = /** @type {any} */ ({ settledBatches: 1, isOutage: false, health: { state: 'connected' } });
  /** @type {string[]} */
  const events = [];
  const waits = new JoinWaits(session, async (topics) => events.push(...topics));
  await new Promise((resolve) => waits.limit(['first'], () => resolve(0)));
  await nextTurn();

  const cancelLimit = waits.limit(['second'], () => events.push('released'));
  cancelLimit?.();
  await eventually(() => assert.deepEqual(events, ['first', 'second', 'released']));
});

test('a join delays no packet while the cluster is lost', LIMIT, async (t) => {
  const { relay, mend, io, client, socket } = await openScene(t);
  relay.refuses = true;
  relay.cut();
  await eventually(() => assert.equal(adapterOf(io).status().state, 'disconnected'));

  socket.join(newRoom());
  assert.ok(emitsAtOnce(socket));

  mend();
  await eventually(() => assert.deepEqual(client.events.at(-1), ['missed']));
});

test('a join in a middleware delays no packet of another namespace', LIMIT, async (t) => {
  const { relay, io, other, client, socket } = await openScene(t);
  other.use((joining, next) => {
    joining.join(newRoom());
    next();
  });

  relay.dropsAnswers = true;
  client.socket.io.socket('/other');
  await eventually(() => assert.ok(adapterOf(io).status().pendingChanges > 0));
  assert.ok(emitsAtOnce(socket));
});

test('the limit of the wait holds for the first join in a second namespace', LIMIT, async (t) => {
  const { relay, other, client } = await openScene(t);

  relay.dropsAnswers = true;
  client.socket.io.socket('/other');
  const [socket] = await once(other, 'connection');
  await assertEmitOvertakesJoin(socket, newRoom());
});
