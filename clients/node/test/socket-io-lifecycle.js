/** Start and end of servers and sockets. These tests run with every version of Socket.IO 4. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Server } from 'socket.io';
import { Emitter, createAdapter } from 'switchboard-service/socket.io';
import { SETTINGS, adapterOf, connect, listen, openReadyServer, openRelay, openServer } from './socket-io-testbed.js';
import { LIMIT, PATIENCE_MS, eventually, service } from './testbed.js';

const HAS_BROADCAST_ACKS = 'broadcastWithAck' in new Server().sockets.adapter;

/**
 * @param {string} user
 * @param {number} count
 */
function untilConnections(user, count) {
  return eventually(async () => assert.equal((await service.user(user)).connections.length, count));
}

/**
 * @type {Record<string, { middleware?: (socket: any, next: () => void) => void,
 *   handler?: (socket: any) => void }>}
 */
const HABITS = {
  'leaves all rooms': { handler: (socket) => socket.leaveAll() },
  'loses its listeners': { handler: (socket) => socket.removeAllListeners() },
  'changes its ID': { handler: (socket) => (socket.id = randomUUID()) },
  'shares its ID': { middleware: (socket) => (socket.id = 'shared') },
  'passes a middleware twice': { middleware: (_, next) => next() },
};

for (const [habit, { middleware, handler }] of Object.entries(HABITS)) {
  test(`a user is online as long as its socket, which ${habit}`, LIMIT, async (t) => {
    const { io, url } = await openServer(t);
    io.use((socket, next) => {
      middleware?.(socket, next);
      next();
    });
    io.on('connection', (socket) => handler?.(socket));

    const user = randomUUID();
    const first = await connect(t, url, { user });
    const second = await connect(t, url, { user });
    await untilConnections(user, 2);

    first.socket.close();
    await untilConnections(user, 1);
    await service.pushToUser(user, { event: 'news', data: 1 });
    await second.got([['news', 1]]);

    second.socket.close();
    await untilConnections(user, 0);
  });
}

test('handlers of disconnect ask and emit during and after the close, and the process ends', LIMIT, async (t) => {
  const home = await openReadyServer(t);
  const witness = await connect(t, home.url, { rooms: ['t:closing'] });
  await eventually(async () => assert.equal((await service.topic('t:closing')).connections, 1));

  const parameters = [`${import.meta.dirname}/socket-io-closing-server.js`, JSON.stringify(SETTINGS)];
  const server = spawn(process.env.SERVER_RUNTIME ?? process.execPath, parameters, { stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => server.kill());
  const [address] = await once(server.stdout, 'data');
  const { socket } = await connect(t, `http://127.0.0.1:${JSON.parse(address).port}`);

  socket.emit('stop');
  assert.deepEqual(await once(server, 'exit'), [0, null]);
  await witness.got([['during', 1], ['closed'], ['after', 1]]);
});

test('a close waits for a gateway that is slow with the last emit', LIMIT, async (t) => {
  const relay = await openRelay(t);
  const { io } = await openReadyServer(t, { apis: relay.url });

  relay.dropsAnswers = true;
  io.emit('last');
  const closed = io.close();
  await sleep(2500);
  assert.notEqual(adapterOf(io).status().state, 'closed');

  relay.dropsAnswers = false;
  relay.cut();
  await closed;
});

test('a question that outlasts the close gets its answer', { ...LIMIT, skip: !HAS_BROADCAST_ACKS }, async (t) => {
  const home = await openReadyServer(t);
  const { socket } = await connect(t, home.url);
  const asked = new Promise((resolve) => socket.on('question', resolve));
  const { io } = await openReadyServer(t, { requestsTimeout: 100 });

  const answers = new Promise((resolve) => {
    io.timeout(PATIENCE_MS).emit('question', (/** @type {unknown[]} */ ...result) => resolve(result));
  });
  const answer = await asked;
  await io.close();
  assert.notEqual(adapterOf(io).status().state, 'closed');

  answer(7);
  assert.deepEqual(await answers, [null, [7]]);
  await eventually(async () => {
    const result = await service.pushToSession(`${adapterOf(io).registry.session}`, { data: 1 });
    assert.equal(result.outcome, 'offline');
  });
});

test('the flush of an emitter waits for no later message', LIMIT, async (t) => {
  const emitter = new Emitter({ apis: SETTINGS.apis, onError() {} });
  t.after(() => emitter.close());

  emitter.emit('earlier');
  const queuedAtEnd = emitter.flush().then(() => emitter.status().queuedMessages);

  // Less than this can be in flight, so its last parts are sent after the first result.
  emitter.emit('later', Buffer.alloc(12 * 2 ** 20));
  assert.notEqual(await queuedAtEnd, 0);
});

test('a server that listens again after its close takes part again', LIMIT, async (t) => {
  const sender = await openReadyServer(t);
  const { io } = await openReadyServer(t);
  await io.close();

  const http = createServer();
  io.attach(http);
  assert.ok(await adapterOf(io).ready());
  const client = await connect(t, await listen(http));
  sender.io.emit('again');
  await client.got([['again']]);
});

test('an adapter that is replaced ends its session', LIMIT, async (t) => {
  const { io } = await openReadyServer(t);
  const replaced = adapterOf(io);

  io.adapter(createAdapter(SETTINGS));
  await eventually(() => assert.equal(replaced.status().state, 'closed'));
  assert.ok(await adapterOf(io).ready());
});

test('the methods of the Redis adapters 6 and 7 cover all servers', LIMIT, async (t) => {
  const here = await openReadyServer(t);
  const there = await openReadyServer(t);
  there.io.on('connection', (socket) => (socket.data = { circular: socket }));
  const near = await connect(t, here.url, { rooms: ['tabs'] });
  const far = await connect(t, there.url, { rooms: ['tabs'] });
  const id = String(far.socket.id);
  assert.deepEqual(await here.io.in('tabs').allSockets(), new Set([near.socket.id, id]));

  const adapter = adapterOf(here.io);
  await adapter.remoteJoin(id, 'other');
  await adapter.remoteLeave(id, 'tabs');
  assert.deepEqual(adapterOf(there.io).socketRooms(id), new Set([id, 'other']));

  await adapter.remoteDisconnect(id);
  assert.equal(there.io.sockets.sockets.size, 0);
  await assert.rejects(adapter.remoteJoin(id, 'other'), /no server has the socket/);
});

test('the last packets precede the close of a connection', LIMIT, async (t) => {
  const { io, url } = await openServer(t);
  io.on('connection', (socket) => {
    socket.join(`t:${randomUUID()}`);
    socket.emit('bye');
    socket.conn.close();
  });

  const client = await connect(t, url);
  await client.got([['bye']]);
});

test('an adapter reports its readiness, its queue, and the loss of the cluster', LIMIT, async (t) => {
  const relay = await openRelay(t);
  relay.refuses = true;
  /** @type {string[]} */
  const events = [];
  const onClusterLost = () => void events.push('lost');
  const onClusterRegained = () => void events.push('regained');
  const { io } = await openServer(t, { apis: relay.url, onClusterLost, onClusterRegained });
  const adapter = adapterOf(io);

  io.emit('one');
  io.emit('two');
  io.emit('huge', 'x'.repeat(2 ** 26));
  const { state, healthy, queuedMessages, queuedMessageBytes, lostMessages } = adapter.status();
  assert.deepEqual([state, healthy, queuedMessages, lostMessages], ['connecting', false, 2, 1]);
  assert.ok(queuedMessageBytes > 0);

  relay.refuses = false;
  assert.ok(await adapter.ready());
  await eventually(() => assert.ok(adapter.status().healthy));
  await eventually(() => assert.deepEqual([adapter.status().queuedMessages, adapter.status().queuedMessageBytes], [0, 0]));

  relay.refuses = true;
  relay.cut();
  await eventually(() => assert.equal(events.at(-1), 'lost'));
  assert.ok(!adapter.status().healthy);
  relay.refuses = false;
  await eventually(() => assert.equal(events.at(-1), 'regained'));

  await io.close();
  assert.equal(adapter.status().state, 'closed');
  assert.equal(await adapter.ready(), false);
});

test('the start tells of what can not work', LIMIT, async (t) => {
  const namespaceOfVersion3 = { name: '/', server: {} };
  assert.throws(() => createAdapter(SETTINGS)(namespaceOfVersion3), /needs Socket.IO 4.0.0 or later/);

  const { log } = await openServer(t, { key: 'shop' }, { connectionStateRecovery: {} });
  assert.match(log.join(), /connectionStateRecovery has no effect/);
  assert.match(log.splice(0).join(), /no prefix/);

  await new Emitter({ apis: SETTINGS.apis, key: 'shop', onError: (error) => void log.push(`${error}`) }).close();
  assert.match(log.join(), /no prefix/);
});
