/** What the adapter for Socket.IO can do beyond Redis. `clients/conformance` compares the rest. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { Service, TokenSigner } from 'switchboard-service';
import { Emitter, createAdapter } from 'switchboard-service/socket.io';
import { WebSocket } from 'ws';
import { connect, openRelay, openServer } from './socket-io-testbed.js';
import { LIMIT, PATIENCE_MS, addClient, apis, effort, eventually } from './testbed.js';
import { openRegistry, range, service, untilOutcome } from './testbed.js';

/** @import { Server } from 'socket.io' */

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<any>}
 */
async function request(method, path, body) {
  const response = await fetch(apis[0] + path, { method, body: JSON.stringify(body) });
  assert.ok(response.ok, `${response.status} ${response.ok || (await response.text())}`);
  return response.status === 204 ? undefined : response.json();
}

test('a user is found, and gets pushes and calls as events', LIMIT, async (t) => {
  const [{ url, log }, user] = [await openServer(t), randomUUID()];
  const { socket, got } = await connect(t, url, { user });
  await eventually(async () => assert.ok((await service.user(user)).online));
  await service.pushToUser(user, { event: 'news', data: { n: 1 } });
  await service.pushToUser(user, { data: Buffer.from([0, 255]) });
  await got([['news', { n: 1 }], ['message', Buffer.from([0, 255])]]);

  socket.on('double', (n, answer) => answer(2 * n));
  assert.equal((await untilOutcome('reply', () => service.call(user, 'double', 21))).reply, 42);
  const acked = () => service.pushToUser(user, { event: 'double', data: 2, ack: 'client' });
  assert.equal((await untilOutcome('delivered', acked)).results[0].reply, 4);
  socket.on('leave', () => socket.close());
  const ended = await service.call(user, 'leave', null, { timeoutMs: 2 * PATIENCE_MS });
  assert.deepEqual([ended.outcome, 'reason' in ended && ended.reason], ['unknown', 'disconnected']);
  await eventually(async () => assert.ok(!(await service.user(user)).online));
  assert.deepEqual(log, []);
});

test('a user has any number of sockets, or one, and is kicked and banned', LIMIT, async (t) => {
  const [one, other] = await Promise.all([openServer(t), openServer(t)]);
  const [many, user] = [Date.now(), randomUUID()];
  await Promise.all(range(20).map(() => connect(t, one.url, { user: many })));
  await eventually(async () => assert.equal((await service.user(`${many}`)).connections.length, 20));

  // A server that is still starting may register a socket too late to displace another one.
  await connect(t, other.url);
  const older = await connect(t, one.url, { user: { user, policy: 'newest_wins' } });
  const newer = await connect(t, other.url, { user: { user, policy: 'newest_wins' } });
  await eventually(() => assert.ok(older.socket.disconnected));
  assert.deepEqual(older.events.map(([event]) => event), ['switchboard:close']);
  const refused = connect(t, one.url, { user: { user, policy: 'oldest_wins' } });
  await assert.rejects(refused, { message: 'conflict', data: { code: 'conflict' } });

  await service.disconnect(user, { code: 4321, reason: 'enough' });
  await newer.got([['switchboard:close', { code: 4321, reason: 'enough' }]]);
  await eventually(() => assert.ok(newer.socket.disconnected));
  await request('PUT', `/v1/bans/${user}`, {});
  await assert.rejects(connect(t, one.url, { user }), { message: 'forbidden' });
  await assert.rejects(connect(t, one.url, { user: { id: 7 } }), { message: 'internal' });
  assert.match(one.log.join(), /field `user`/);
});

test('a targeted room is a topic with members, and its emits pass other servers by', LIMIT, async (t) => {
  const [relay, room, user] = [await openRelay(t), `t:${randomUUID()}`, randomUUID()];
  const [sender, home, aside] = await Promise.all([openServer(t), openServer(t), openServer(t, { apis: relay.url })]);
  const clients = await Promise.all([{ user }, {}].map((auth) => connect(t, home.url, { ...auth, rooms: [room] })));
  const stranger = await connect(t, aside.url, { user: `${user}-2` });
  await connect(t, sender.url);
  await eventually(async () => assert.equal((await service.topic(room)).connections, 2));
  const { members } = await request('GET', `/v1/topics/${room}/members`);
  assert.deepEqual(members.map((/** @type {any} */ member) => member.user), [user]);
  await service.pushToTopic(room, { event: 'plain', data: 1 });
  for (const client of clients) await client.got([['plain', 1]]);

  // Each delivery to a server has a result.
  const deliveries = () => relay.frames.filter(({ body }) => body === 'written').length;
  await eventually(async () => {
    const before = deliveries();
    assert.equal((await sender.io.in(room).fetchSockets()).length, 2);
    await sender.io.fetchSockets();
    assert.equal(deliveries() - before, 1);
  });

  await service.subscribe(`${user}-2`, [room]);
  assert.equal((await sender.io.in(room).fetchSockets()).length, 3);
  sender.io.to(room).emit('now');
  await stranger.got([['now']]);
  await service.unsubscribe(`${user}-2`, [room]);
  assert.equal((await sender.io.in(room).fetchSockets()).length, 2);
});

test('servers whose patterns differ lose no emit', LIMIT, async (t) => {
  const [room, updated] = [`t:${randomUUID()}`, await openServer(t)];
  await connect(t, updated.url);
  const old = await openServer(t, { targeted: [] });
  const client = await connect(t, old.url, { rooms: [room] });
  const later = await openServer(t);
  await updated.io.fetchSockets();
  for (const [n, { io }] of [updated, later].entries()) {
    io.to(room).emit('n', n);
    await client.got(range(n + 1).map((n) => ['n', n]));
  }
});

test('a burst, large messages and odd values arrive in order, also from an emitter', LIMIT, async (t) => {
  const sender = await openServer(t, { apis: (await openRelay(t, apis[0])).url });
  const home = await openServer(t, { apis: (await openRelay(t, apis[1])).url });
  const rooms = [`t:${randomUUID()}`, `t:\n\ud800${'é'.repeat(200)}`];
  const client = await connect(t, home.url, { rooms });
  await connect(t, sender.url);
  const emitter = new Emitter({ apis, targeted: ['t:*'], onError: (error) => sender.log.push(`${error}`) });
  const odd = JSON.parse('{"__proto__":{"at":"1970-01-01T00:00:00.007Z"},"lone":"\\ud800"}');
  const large = [Buffer.alloc(1_500_000, 7), '€'.repeat(500_000)];

  /** @type {[Server | Emitter, number][]} */
  const bursts = [[sender.io, effort(1500, 12_000)], [emitter, effort(250, 1500)]];
  for (const [from, count] of bursts) {
    client.events.length = 0;
    for (const n of range(count)) from.to(rooms[n % 2] ?? '').emit('n', n);
    from.emit('large', ...large);
    from.emit('odd', JSON.parse(JSON.stringify(odd), (key, value) => (key === 'at' ? new Date(value) : value)));
    await eventually(() => assert.equal(client.events.length, count + 2));
    assert.deepEqual(client.events, [...range(count).map((n) => ['n', n]), ['large', ...large], ['odd', odd]]);
  }
  await emitter.close();

  // On a busy machine, a push can arrive after its timeout, and then both sides report it.
  const isAnyLate = sender.log.some((line) => line.includes('no answer from'));
  const others = sender.log.filter((line) => !isAnyLate || !/no answer from|may have missed emits/.test(line));
  assert.deepEqual(others, []);
});

test('the emits of one turn share few pushes, and each client gets its own in order', LIMIT, async (t) => {
  const relay = await openRelay(t);
  const [sender, ...homes] = await Promise.all([openServer(t, { apis: relay.url }), openServer(t), openServer(t)]);
  const rooms = homes.map(() => `t:${randomUUID()}`);
  const clients = await Promise.all(homes.map(({ url }, n) => connect(t, url, { rooms: [rooms[n]] })));
  await connect(t, sender.url);

  // After a start or a join, a server may send the messages of a room to further topics.
  for (const room of rooms) {
    await eventually(async () => {
      await sender.io.in(room).fetchSockets();
      const question = relay.frames.filter(({ body }) => body?.data?.[0]?.kind === 'sockets').at(-1);
      assert.deepEqual(question.body.sessions_of, [room]);
    });
  }

  // A run for one room, both rooms at once, and everybody come between the single rooms.
  const roomsOf = (/** @type {number} */ n) => (n === 300 ? rooms : n === 400 ? [] : [rooms[n < 5 ? 0 : n % 2] ?? '']);

  // A batch also ends after 100 ms, which a busy machine can take for this loop.
  const now = performance.now();
  const clock = t.mock.method(performance, 'now', () => now);
  for (const n of range(600)) sender.io.to(roomsOf(n)).emit('n', n);
  clock.mock.restore();

  for (const [index, client] of clients.entries()) {
    const isOwn = (/** @type {number} */ n) => n === 400 || roomsOf(n).includes(rooms[index] ?? '');
    await client.got(range(600).filter(isOwn).map((n) => ['n', n]));
  }
  const pushes = relay.frames.filter(({ body }) => body?.data?.[0]?.kind === 'emit');
  const sizes = new Map(pushes.map(({ body }) => [body.idempotency_key, body.data.length]));
  assert.deepEqual([...sizes.values()], [256, 44, 1, 256, 43]);
});

test('a namespace that closes during an admission is opened again', LIMIT, async (t) => {
  /** @type {() => void} */
  let admit = () => {};
  const admitted = new Promise((resolve) => (admit = () => resolve(undefined)));
  let admissions = 0;
  const user = () => (admissions++ === 1 ? admitted : undefined);
  const { io, url } = await openServer(t, { user }, { cleanupEmptyChildNamespaces: true });
  const [name, other] = [`/${randomUUID()}`, await openServer(t)];
  io.of(/^\/.+/);
  const first = await connect(t, url + name);
  const connecting = connect(t, url + name);
  await eventually(() => assert.equal(admissions, 2));
  first.socket.close();
  await eventually(() => assert.ok(!io._nsps.has(name)));
  admit();
  const second = await connecting;
  other.io.of(name).emit('hello');
  await second.got([['hello']]);
});

test('a refusal in a namespace that has closed leaves its successor alone', LIMIT, async (t) => {
  /** @type {(() => void) | undefined} */
  let refuse;
  let admissions = 0;
  const user = () => (admissions++ === 1 ? new Promise((_, reject) => (refuse = reject)) : undefined);
  const { io, url } = await openServer(t, { user, onError() {} }, { cleanupEmptyChildNamespaces: true });
  const name = `/${randomUUID()}`;
  io.of(/^\/.+/);
  const first = await connect(t, url + name);
  const refused = connect(t, url + name).catch(() => {});
  await eventually(() => assert.ok(refuse));
  first.socket.close();
  await eventually(() => assert.ok(!io._nsps.has(name)));
  const third = await connect(t, url + name);
  refuse?.();
  await refused;
  io.of(name).emit('hello');
  await third.got([['hello']]);
});

test('without a cluster sockets connect, local emits arrive, and losses are counted', LIMIT, async (t) => {
  const relay = await openRelay(t);
  relay.refuses = true;
  const { io, url, log } = await openServer(t, { apis: relay.url });
  const client = await connect(t, url, { user: randomUUID(), rooms: ['t:1'] });
  for (const n of range(3)) io.to('t:1').emit('n', n);
  await client.got(range(3).map((n) => ['n', n]));
  io.to('nobody').emit('huge', 'x'.repeat(2 ** 26));
  assert.match(log.join('\n'), /1 message for other servers may be lost: \d+ bytes do not fit/);
  await io.close();
  assert.match(log.join('\n'), /3 messages for other servers may be lost/);
});

test('the receivers of a message that its sender gives up are told', LIMIT, async (t) => {
  const sender = await openServer(t);
  const home = await openServer(t, { onMissed: (socket) => socket.emit('missed') });
  const room = `t:${randomUUID()}`;
  const client = await connect(t, home.url, { rooms: [room] });
  await connect(t, sender.url);
  sender.io.to(room).emit('first');
  await eventually(() => assert.ok(client.events.some(([event]) => event === 'first')));
  client.events.length = 0;

  sender.io.to(room).emit('huge', 'x'.repeat(2 ** 26));
  await eventually(() => assert.deepEqual(client.events[0], ['missed']));
  assert.match(sender.log.join('\n'), /1 message for other servers may be lost/);
});

test('bytes travel between servers as they are', LIMIT, async (t) => {
  const relay = await openRelay(t);
  const sender = await openServer(t, { apis: relay.url });
  const home = await openServer(t);
  const room = `t:${randomUUID()}`;
  const client = await connect(t, home.url, { rooms: [room] });
  const bytes = randomBytes(300);

  sender.io.to(room).emit('file', { number: 1, bytes });

  await client.got([['file', { number: 1, bytes }]]);
  assert.ok(relay.frames.some((frame) => frame.bytes?.includes(bytes)));
});

test('a mistake in the settings is named', () => {
  assert.throws(() => createAdapter(/** @type {any} */ ({ api: apis })), /apis/);
  assert.throws(() => new Emitter({ apis, targeted: /** @type {any} */ ([/t:.*/]) }), /patterns/);
});

test('a message that a client of a gateway publishes is dropped and reported', LIMIT, async (t) => {
  const flags = 'dev --ports=auto --directories=1 --gateways=1 --lease=60s'.split(' ');
  const secret = randomUUID();
  const env = { SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_KEY: secret };
  const cluster = spawn(process.env.SWITCHBOARD_PROGRAM ?? '', flags, { env, stdio: ['ignore', 'pipe', 'ignore'] });
  const ended = once(cluster, 'exit');
  try {
    const lines = /** @type {string[]} */ ([]);
    createInterface(cluster.stdout).on('line', (line) => line.startsWith('{') && lines.push(line));
    await eventually(() => assert.ok(lines.length > 0, 'the cluster starts'));
    const [{ api, clients }] = JSON.parse(lines[0] ?? '').gateways;
    const own = new Service({ apis: `http://${api}`, attemptMs: PATIENCE_MS });
    const { io, url, log } = await openServer(t, { apis: `http://${api}` });
    const { got } = await connect(t, url, { rooms: ['t:room'] });
    await eventually(async () => assert.equal((await own.topic('t:room')).gateways.length, 1));
    const { registry } = openRegistry(t, { apis: `http://${api}` });
    const plain = addClient(registry, 'plain');
    await registry.join(plain.registration, 't:room');
    await eventually(async () => assert.equal((await own.topic('t:room')).gateways.length, 2));
    await own.pushToTopic('t:room', { event: 'news', data: 1 });

    const token = new TokenSigner({ secret }).connection('mallory', { publish: ['*'] });
    const publisher = new WebSocket(`ws://${clients}/ws?token=${token}`);
    await once(publisher, 'message');
    publisher.send(JSON.stringify({ type: 'publish', topic: 't:room', event: 'news', data: 'forged' }));
    await eventually(() => assert.match(log.join(), /clients publish, such as one of mallory to t:room/));
    await own.pushToTopic('t:room', { event: 'news', data: 2 });
    await got([['news', 1], ['news', 2]]);
    assert.equal(log.length, 1, log.join());

    // A socket of a registry without `published` gets nothing either.
    await eventually(() => assert.deepEqual(plain.data(), [1, 2]));
    await registry.close();
    publisher.terminate();
    own.close();
    await io.close();
  } finally {
    cluster.kill();
    await ended;
  }
});
