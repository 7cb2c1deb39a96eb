/** Presence while gateways are frozen, drained, stopped and killed. Gateway 1 stays healthy. */
import assert from 'node:assert/strict';
import { connect, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { test } from 'node:test';
import { Raw, api, client, cluster, createApp, gateway, join, listen, service, until } from './cluster.js';

const ROOM = 'presence-room';

/** Load balancer that sends the first connection to a gateway, and later ones to gateway 1. */
async function balancer(/** @type {number} */ first) {
  const state = { address: '', connections: 0 };
  const server = createServer((socket) => {
    const [host, port] = gateway(state.connections++ === 0 ? first : 1).clients.split(':');
    pipeline(socket, connect(Number(port), host), socket, () => {});
  });
  state.address = await listen(server);
  return state;
}

test('members of a frozen gateway leave once and return once, with their sockets', async () => {
  const app = await createApp({ presence_grace_ms: 0 });
  const [ann, bob] = [await join(client(app, gateway(1).clients), ROOM), await Raw.connect(app, gateway(2).clients)];
  await bob.send('pusher:signin', service(app).authenticateUser(bob.id, { id: 'bob' })).next();
  await bob.subscribe(app, ROOM).next();
  process.kill(gateway(2).pid, 'SIGSTOP');
  await until(ann.moves, ['+bob', '-bob']);
  await join(client(app, gateway(1).clients, 'cy'), ROOM);
  process.kill(gateway(2).pid, 'SIGCONT');
  await until(ann.moves, ['+bob', '-bob', '+cy', '+bob']);
  assert.equal(JSON.parse((await bob.next()).data).user_id, 'cy');
  await service(app).trigger(ROOM, 'others', 1, { socket_id: bob.id });
  await service(app).trigger(ROOM, 'all', 1);
  await service(app).sendToUser('bob', 'own', 1);
  await until(() => bob.frames.map(({ event }) => event).sort(), ['all', 'own']);
});

/** @type {[string, number, number, () => unknown][]} */
const ENDS = [
  ['drained', 3, 4200, () => api('POST', '/v1/gateways/gw-3/drain', { jitter_ms: 100 })],
  ['stopped', 4, 4200, () => process.kill(gateway(4).pid, 'SIGTERM')],
  ['killed', 5, 1006, () => process.kill(gateway(5).pid, 'SIGKILL')],
];

test('a lost gateway costs one reconnect, and only those who stay away leave', { concurrency: true }, (t) =>
  Promise.all(
    ENDS.map(([name, number, code, end]) =>
      t.test(name, async () => {
        const [app, way] = [await createApp({ presence_grace_ms: 3 * cluster.second }), await balancer(number)];
        const ann = await join(client(app, gateway(1).clients), ROOM);
        const bob = await join(client(app, way.address, 'bob'), ROOM);
        const gone = await Raw.connect(app, gateway(number).clients);
        await gone.subscribe(app, ROOM, { user_id: 'gone' }).next();
        await end();
        await until(ann.moves, ['+bob', '+gone', '-gone']);
        await until(bob.members, ['ann', 'bob']);
        assert.deepEqual([way.connections, gone.code], [2, code]);
      }),
    ),
  ).then(() => {}),
);

test('pusher-js tries again after a gateway that takes no clients', async () => {
  const [app, way] = [await createApp(), await balancer(3)];
  const raw = new Raw(gateway(3).clients, `/app/${app.key}`);
  await until(() => raw.code, 4100);
  await join(client(app, way.address), ROOM);
  assert.equal(way.connections, 2);
});
