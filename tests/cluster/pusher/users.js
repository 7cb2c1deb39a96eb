/** Signed-in users, and what our own API and clients see of the Pusher protocol. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { Raw, api, client, cluster, createApp, gateway, join, node, query, service, until } from './cluster.js';

const [one, two] = [gateway(1).clients, gateway(2).clients];

const UNAUTHORIZED = { event: 'pusher:error', data: { code: 4009, message: 'The connection is not authorized' } };

/** Signs in, and records the events to the user. */
async function signIn(/** @type {ReturnType<typeof client>} */ pusher) {
  /** @type {unknown[]} */
  const events = [];
  pusher.user.bind('note', (/** @type {unknown} */ data) => events.push(data));
  pusher.signin();
  await until(() => Boolean(pusher.user.serverToUserChannel?.subscribed));
  return events;
}

test('a user gets events and is terminated at all gateways', async () => {
  const [app, id] = [await createApp(), 'ä b'];
  const [tabs, unsigned] = [[client(app, one, id), client(app, two, id)], client(app, one, id)];
  const room = await join(unsigned, 'private-room');
  const events = await Promise.all(tabs.map(signIn));
  await service(app).sendToUser(id, 'note', { n: 1 });
  await api('POST', `/v1/users/${id}/push?app=${app.id}`, { event: 'note', data: { n: 2 } });
  await until(() => events, tabs.map(() => [{ n: 1 }, { n: 2 }]));
  for (const address of [node(1).api, one, two]) {
    await until(() => query(service(app, address), '/connections'), { connections: 3 });
  }
  const metrics = async () => (await fetch(`http://${node(1).api}/metrics`)).text();
  await until(async () => (await metrics()).includes(`switchboard_app_connections{app="${app.id}"} 3`));
  await service(app).terminateUserConnections(id);
  await until(() => tabs.map((tab) => tab.connection.state), ['disconnected', 'disconnected']);
  assert.deepEqual([unsigned.connection.state, room.events], ['connected', []]);
});

test('a watchlist shows the first and the last connection of a user', async () => {
  const app = await createApp();
  const [ann, bob] = [client(app, two, 'ann', ['bob']), client(app, one, 'bob')];
  /** @type {string[]} */
  const seen = [];
  ann.user.watchlist.bind_global((/** @type {string} */ name, /** @type {{ user_ids: string[] }} */ event) =>
    seen.push(`${name} ${event.user_ids}`),
  );
  await signIn(ann);
  await until(() => seen, ['offline bob']);
  await signIn(bob);
  await until(() => seen.length, 2);
  bob.disconnect();
  await until(() => seen, ['offline bob', 'online bob', 'offline bob']);
});

test('pushes and events reach the clients of the other protocol', async () => {
  const app = await createApp({ clients_without_token: true });
  const pusher = client(app, one);
  const room = await join(pusher, 'private-room');
  await signIn(pusher);
  const ours = new Raw(two, `/ws?app=${app.id}&user=bob&topics=private-room`);
  await until(() => ours.frames.some((frame) => frame.type === 'welcome'));
  const pushes = () => ours.frames.filter(({ type }) => type === 'push').map(({ topic, data }) => [topic, data]);
  const { connections } = await api('GET', `/v1/users/ann?app=${app.id}`);
  await api('POST', `/v1/topics/private-room/push?app=${app.id}`, { data: [0], except: [connections[0].id] });
  await api('POST', `/v1/topics/private-room/push?app=${app.id}`, { event: 'e', data: [1] });
  await service(app).trigger('private-room', 'e', [2]);
  room.channel.trigger('client-e', [3]);
  await until(pushes, [0, 1, 2, 3].map((n) => ['private-room', [n]]));
  await until(() => room.events, [1, 2].map((n) => ['e', [n]]));
  await service(app).sendToUser('bob', 'e', 'text');
  await until(() => pushes().at(-1), [undefined, 'text']);
  assert.equal((await api('POST', `/v1/broadcast?app=${app.id}`, { data: 1 })).delivered, 2);
});

test('whereis, history, kick and bans work for a signed-in user', async () => {
  const app = await createApp();
  const verb = (/** @type {string[]} */ ...words) =>
    execFileSync(cluster.program, [...words, '--app', app.id, '--api', node(1).api], { encoding: 'utf8' });
  const ann = client(app, two);
  await signIn(ann);
  assert.match(verb('whereis', 'ann'), /gw-2/);
  const first = ann.connection.socket_id;
  await service(app).post({ path: '/users/ann/force_reconnect', body: '' });
  await until(() => ann.connection.socket_id !== first && Boolean(ann.user.serverToUserChannel?.subscribed));
  verb('kick', 'ann');
  await until(() => ann.connection.state, 'disconnected');
  assert.match(verb('history', 'ann'), /kicked/);
  await api('PUT', `/v1/bans/ann?app=${app.id}`, {});
  const banned = await Raw.connect(app);
  banned.send('pusher:signin', service(app).authenticateUser(banned.id, { id: 'ann' }));
  await until(() => [banned.code, banned.frames], [4009, [UNAUTHORIZED]]);
});

test('the user of a presence channel is found, terminated and banned without a sign-in', async () => {
  const app = await createApp({ connections_max: 1 });
  const connections = async (/** @type {string} */ user) =>
    (await fetch(`http://${node(1).api}/v1/users/${user}?app=${app.id}`, { method: 'HEAD' })).status;
  const enter = async () => (await Raw.connect(app, two)).subscribe(app, 'presence-a', { user_id: 7 });
  const first = await enter();
  assert.match((await first.next()).event, /subscription_succeeded/);
  assert.equal(await connections('7'), 200);
  await service(app).sendToUser('7', 'only after a sign-in', 1);
  await service(app).trigger('presence-a', 'not for the sender', 1, { socket_id: first.id });
  await service(app).terminateUserConnections('7');
  await until(() => [first.code, first.frames], [4009, [UNAUTHORIZED]]);
  await until(() => query(service(app), '/connections'), { connections: 0 });

  const second = await enter();
  await second.next();
  await second.send('pusher:signin', service(app).authenticateUser(second.id, { id: 'ann' })).next();
  await until(async () => [await connections('7'), await connections('ann')], [200, 200]);
  await service(app).trigger('presence-a', 'e', 1);
  await service(app).sendToUser('ann', 'note', 1);
  assert.deepEqual([(await second.next()).event, (await second.next()).event], ['e', 'note']);
  second.socket.close();
  await until(() => query(service(app), '/connections'), { connections: 0 });

  await api('PUT', `/v1/bans/7?app=${app.id}`, {});
  const banned = await enter();
  await until(() => [banned.code, banned.frames], [4009, [UNAUTHORIZED]]);
});

test('a socket is known by the user of each of its presence channels', async () => {
  const app = await createApp();
  const socket = await Raw.connect(app, two);
  await socket.subscribe(app, 'presence-a', { user_id: 'first' }).next();
  for (let n = 0; n < 20; n += 1) {
    socket.send('pusher:unsubscribe', { channel: 'presence-b' });
    assert.match((await socket.subscribe(app, 'presence-b', { user_id: n }).next()).event, /subscription_succeeded/);
  }
  await until(() => query(service(app), '/connections'), { connections: 2 });
  await service(app).terminateUserConnections('19');
  await until(() => [socket.code, socket.frames], [4009, [UNAUTHORIZED]]);
  await until(() => query(service(app), '/connections'), { connections: 0 });
});
