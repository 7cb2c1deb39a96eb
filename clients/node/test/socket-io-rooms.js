/** Rooms of Socket.IO: late emits, and pushes to the rooms that are not targeted. */
import assert from 'node:assert/strict';
import { createHash, randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { RemoteClock } from '../src/registry/remote-clock.js';
import { connect, openReadyServer, openRelay } from './socket-io-testbed.js';
import { LIMIT, eventually, service, untilOutcome } from './testbed.js';

/** @import { SwitchboardAdapter } from 'switchboard-service/socket.io' */

/** Age of an emit at the later joins. It exceeds the errors of a busy process's clock. */
const AGE_MS = 3000;

test('a reading of a clock that has waited in a buffer changes nothing', () => {
  const clock = new RemoteClock();
  assert.equal(clock.local(5000), Infinity);

  clock.observe(5000, 100);
  clock.observe(5400, 9000);
  assert.equal(clock.local(5400), 600);

  clock.observe(14_000, 9100);
  assert.deepEqual([clock.local(13_000), clock.local(14_000)], [8100, 9100]);
});

for (const side of ['sender', 'receiver']) {
  test(`an emit that waits on the link of its ${side} skips later sockets and joins`, LIMIT, async (t) => {
    const relay = await openRelay(t);
    const apisOf = (/** @type {string} */ server) => (server === side ? { apis: relay.url } : {});
    const { io } = await openReadyServer(t, apisOf('sender'));
    const home = await openReadyServer(t, apisOf('receiver'));
    const room = randomUUID();
    const early = await connect(t, home.url, { rooms: [room] });
    const joiner = await connect(t, home.url);
    const invited = await connect(t, home.url);

    const release = relay.hold();
    io.in(`${invited.socket.id}`).socketsJoin(room);
    io.to(room).emit('old');
    io.emit('to all');
    await sleep(AGE_MS);

    const newcomer = await connect(t, home.url, { rooms: [room] });
    home.io.in([`${early.socket.id}`, `${joiner.socket.id}`]).local.socketsJoin(room);
    io.to(room).emit('new');
    release();

    await newcomer.got([['new']]);
    await joiner.got([['to all'], ['new']]);
    for (const client of [early, invited]) await client.got([['old'], ['to all'], ['new']]);
  });
}

test('a push to a room that is not targeted is offline only if the room is empty', LIMIT, async (t) => {
  const { io, url } = await openReadyServer(t);
  await /** @type {SwitchboardAdapter} */ (io.of('/chat').adapter).ready();
  const name = randomUUID();
  const long = name.repeat(4);
  const number = Date.now();
  const topics = [name, `/chat#${name}`, `#${createHash('sha256').update(long).digest('base64url')}`, `${number}`];

  const sockets = [await connect(t, url, { rooms: [name, long, number] }), await connect(t, `${url}/chat`)];
  io.of('/chat').local.socketsJoin(name);
  for (const topic of topics) {
    await eventually(() => assert.rejects(service.pushToTopic(topic, { data: 1 }), { status: 409, message: /targeted/ }));
  }

  for (const { socket } of sockets) socket.close();
  for (const topic of topics) await untilOutcome('offline', () => service.pushToTopic(topic, { data: 1 }));
});

test('the first join of a targeted room makes no push to it fail', LIMIT, async (t) => {
  const { io, url } = await openReadyServer(t);
  await connect(t, url);
  const [socket] = io.sockets.sockets.values();

  for (let turn = 0; turn < 30; turn++) {
    const room = `t:${randomUUID()}`;
    const pushed = service.pushToTopic(room, { data: 1 });
    await socket?.join(room);
    await assert.doesNotReject(pushed);
  }
});
