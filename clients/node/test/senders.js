/** Senders beside a receiver that has failed, and pushes that their registry gives up. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { test } from 'node:test';
import { Emitter } from 'switchboard-service/socket.io';
import { adapterOf, connect, openReadyServer } from './socket-io-testbed.js';
import { LIMIT, apis, connectClient, eventually, openRegistry, openRelay, range, service } from './testbed.js';

/** @import { TestContext } from 'node:test' */

/**
 * Room with a healthy member, and one whose server has just lost its proxy.
 * @param {TestContext} t
 */
async function openSplitRoom(t) {
  const room = `t:${randomUUID()}`;
  const { url } = await openReadyServer(t);
  const relay = await openRelay(t);
  const healthy = await connect(t, url, { rooms: [room], user: `${room}-healthy` });
  const behindRelay = await openReadyServer(t, { apis: relay.url });
  const away = await connect(t, behindRelay.url, { rooms: [room], user: `${room}-away` });

  relay.refuses = true;
  relay.cut();
  await eventually(() => assert.notEqual(adapterOf(behindRelay.io).status().state, 'connected'));

  const mend = async () => {
    relay.refuses = false;
    await eventually(() => assert.equal(adapterOf(behindRelay.io).status().state, 'connected'));
  };
  return { room, healthy, away, mend };
}

for (const losesResponse of [false, true]) {
  const name = `an emitter passes a server that is away, and keeps the order${losesResponse ? ' after a lost stream' : ''}`;

  test(name, LIMIT, async (t) => {
    const relay = await openRelay(t);
    const emitter = new Emitter({ apis: [relay.url, `${apis[1]}`], targeted: 't:*' });
    const { room, healthy, away, mend } = await openSplitRoom(t);

    for (const number of range(4)) {
      emitter.to(room).emit('n', number);
      await once(/** @type {any} */ (healthy.socket), 'n');
    }
    const { queuedMessages } = emitter.status();

    relay.dropsAnswers = losesResponse;
    emitter.to(room).emit('n', 4);
    if (losesResponse) {
      await once(/** @type {any} */ (healthy.socket), 'n');
      relay.refuses = true;
      relay.cut();
    }
    await Promise.all([mend(), emitter.close()]);

    assert.equal(queuedMessages, 4, 'an emit has waited for the result of an earlier one');
    const all = range(5).map((number) => ['n', number]);
    await healthy.got(all);
    // On a busy machine, the server can return too late for the first messages.
    await eventually(() => assert.ok(away.events.length + emitter.status().lostMessages >= all.length));
    assert.deepEqual(away.events, all.slice(all.length - away.events.length));
  });
}

test('concurrent pushes have their results before one for a server that is away', LIMIT, async (t) => {
  const { room, mend } = await openSplitRoom(t);

  const stalled = service.pushToUser(`${room}-away`, { data: 1 });
  const others = (async () => {
    for (const data of range(3)) await service.pushToUser(`${room}-healthy`, { data });
    return 'healthy';
  })();

  const first = await Promise.race([stalled, others]);
  await mend();
  assert.equal(first, 'healthy');
});

test('connectionStateRecovery sends no emit of a socket to other servers', LIMIT, async (t) => {
  const { io, url } = await openReadyServer(t, {}, { connectionStateRecovery: {} });
  const other = await openReadyServer(t);
  const client = await connect(t, url);
  const id = `${client.socket.id}`;
  const listener = await connect(t, other.url, { rooms: [id] });

  io.of('/').sockets.get(id)?.emit('own');
  io.to(id).emit('room');

  await client.got([['own'], ['room']]);
  await eventually(() => assert.deepEqual(listener.events.at(-1), ['room']));
  assert.deepEqual(listener.events, [['room']]);
});

test('the receivers of an aborted and an expired push get missed', LIMIT, async (t) => {
  const receiver = openRegistry(t).registry;
  const aborted = await connectClient(receiver, 'aborted');
  const expired = await connectClient(receiver, 'expired');
  const relay = await openRelay(t);
  relay.refuses = true;
  const { registry, log } = openRegistry(t, { apis: relay.url });

  await assert.rejects(registry.pushToUser('aborted', { data: 1 }, { signal: abortSoon() }));
  await registry.pushToUser('expired', { data: 1 }, { deadlineMs: 1 });
  await registry.pushToTopic('no\nname', { data: 1 }, { deadlineMs: 1 });
  relay.refuses = false;

  await eventually(() => assert.ok(aborted.missed && expired.missed));
  await registry.close();
  assert.match(log.join(), /1 push may be lost.*2 pushes may be lost/);
});

test('a close without the cluster says that the receivers get no notice', LIMIT, async (t) => {
  const relay = await openRelay(t);
  relay.refuses = true;
  const { registry, log } = openRegistry(t, { apis: relay.url });

  await Promise.all([registry.pushToUser('nobody', { data: 1 }), registry.close()]);

  assert.match(log.join(), /1 push may be lost: the registry is closed.*get no notice/);
});

function abortSoon() {
  const controller = new AbortController();
  setImmediate(() => controller.abort());
  return controller.signal;
}
