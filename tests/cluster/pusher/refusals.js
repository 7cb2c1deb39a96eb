/** Limits, invalid input, and the borders between apps. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Raw, api, client, createApp, gateway, join, node, query, service, until } from './cluster.js';

const [one, two] = [gateway(1).clients, gateway(2).clients];
const silent = await Raw.connect(await createApp(), one, { autoPong: false });
const quiet = await Raw.connect(await createApp());

/** Checks that the next frame is an error. */
async function refused(/** @type {Raw} */ raw, /** @type {RegExp} */ why, /** @type {number | null} */ code = null) {
  const { event, data } = await raw.next();
  assert.deepEqual([event, data.code], ['pusher:error', code]);
  assert.match(data.message, why);
}

async function notSubscribed(/** @type {Raw} */ raw, /** @type {RegExp} */ why) {
  await refused(raw, why);
  assert.equal((await raw.next()).event, 'pusher:subscription_error');
}

test('close codes tell a client to stay away', async () => {
  const app = await createApp({ connections_max: 1 });
  const first = await Raw.connect(app);
  first.send('pusher:signin', service(app).authenticateUser(first.id, { id: 'ann' }));
  assert.deepEqual(await first.next(), { event: 'pusher:signin_success', data: { user_data: '{"id":"ann"}' } });
  const others = ['none', app.key, `${app.key}?protocol=x`, `${app.key}?protocol=3`];
  const sockets = others.map((rest) => new Raw(two, `/app/${rest}`));
  await until(() => sockets.map(({ code }) => code), [4001, 4004, 4006, 4007]);
  assert.deepEqual(sockets.map(({ frames }) => frames[0].data.code), [4001, 4004, 4006, 4007]);
  await api('PATCH', `/v1/apps/${app.id}`, { enabled: false, connections_max: 0 });
  await until(() => first.code, 4003);
  await assert.rejects(service(app).trigger('a', 'e', 1), { status: 403 });
  await api('PATCH', `/v1/apps/${app.id}`, { enabled: true });
  const second = await Raw.connect(app);
  await api('DELETE', `/v1/apps/${app.id}`);
  await until(() => second.code, 4001);
  const stranger = client(app, one);
  await until(() => stranger.connection.state, 'disconnected');
});

test('an invalid frame gets an error, and the socket stays', async () => {
  const app = await createApp({ presence_members_max: 1, client_events_per_second: 1 });
  const raw = await Raw.connect(app);
  await join(client(app, one), 'presence-full');
  await notSubscribed(raw.subscribe({ ...app, secret: 'wrong' }, 'private-a'), new RegExp(`of ${raw.id}:private-a,`));
  await notSubscribed(raw.send('pusher:subscribe', { channel: 'private-a' }), /Invalid key/);
  await notSubscribed(raw.send('pusher:subscribe', { channel: 'a\u001fb' }), /Invalid channel name/);
  await notSubscribed(raw.send('pusher:subscribe', { channel: '#server-to-user-ann' }), /not signed in/);
  await notSubscribed(raw.subscribe(app, 'presence-a'), /needs channel_data/);
  await notSubscribed(raw.subscribe(app, 'presence-a', { user_id: null }), /user id/);
  await notSubscribed(raw.subscribe(app, 'presence-full', { user_id: 'bob' }), /maximum of 1 members/);
  await refused(raw.send('pusher_internal:member_added'), /Unsupported/);
  await refused(raw.send('client-e', 1, { channel: 'private-a' }), /not subscribed/);
  await raw.subscribe(app, 'open').next();
  await refused(raw.subscribe(app, 'open'), /Existing subscription/);
  await refused(raw.send('client-e', 1, { channel: 'open' }), /private/, 4301);
  await refused(raw.send('pusher:signin', service(app).authenticateUser('1.1', { id: 'ann' })), /Invalid signature/);
  await raw.send('pusher:signin', service(app).authenticateUser(raw.id, { id: 'ann' })).next();
  await refused(raw.send('pusher:signin', service(app).authenticateUser(raw.id, { id: 'bob' })), /another user/);
  assert.match((await raw.subscribe(app, 'presence-a').next()).data, /"ids":\["ann"\]/);
  await refused(raw.send('client-e', 'x'.repeat(10_241), { channel: 'presence-a' }), /10240 bytes/, 4301);
  [1, 2, 3].forEach((n) => raw.send('client-e', n, { channel: 'presence-a' }));
  await refused(raw, /rate limiting/, 4301);
});

test('an invalid request sends nothing', async () => {
  const app = await createApp({ events_per_second: 5 });
  const [from, room] = [service(app), await join(client(app, one), 'a')];
  const event = { channel: 'a', name: 'e', data: 'x' };
  await assert.rejects(service({ ...app, secret: 'wrong' }).trigger('a', 'e', 1), { status: 401 });
  await assert.rejects(service({ ...app, id: '0' }).trigger('a', 'e', 1), { status: 404 });
  await assert.rejects(from.triggerBatch([event, { ...event, data: 'ä'.repeat(5121) }]), { status: 413 });
  await assert.rejects(from.triggerBatch(Array(11).fill(event)), { status: 400 });
  await assert.rejects(from.triggerBatch(Array(6).fill(event)), { status: 429 });
  await assert.rejects(from.trigger('a', 'pusher:error', 1), { status: 400 });
  assert.deepEqual(await query(from, '/channels', { info: 'user_count' }), { channels: { a: {} } });
  await assert.rejects(query(from, '/channels/a/users'), { status: 400 });
  const path = `/apps/${app.id}/events`;
  for (const body of ['{}', undefined]) {
    const url = `http://${one}${path}?${from.createSignedQueryString({ method: 'POST', path, body })}`;
    assert.equal((await fetch(url, { method: 'POST', body: JSON.stringify(event) })).status, 401);
  }
  await from.trigger('a', 'e', 'ä'.repeat(5120), { socket_id: '1.1' });
  await until(() => room.events, [['e', 'ä'.repeat(5120)]]);
});

test('a client that reads gets the largest events and batches that its app allows', async () => {
  const app = await createApp();
  const [near, far] = [await join(client(app, one), 'private-a'), await join(client(app, two), 'private-a')];
  await api('PATCH', `/v1/apps/${app.id}`, { event_bytes_max: 256_000 });
  const event = { channel: 'private-a', name: 'e', data: 'x'.repeat(250_000) };
  await service(app).triggerBatch(Array(10).fill(event));
  await until(() => [near.events.length, far.events.length], [10, 10]);
  const sender = await Raw.connect(app);
  await sender.subscribe(app, 'private-a').next();
  sender.send('client-e', '"'.repeat(250_000), { channel: 'private-a' });
  await until(() => [near.events.length, far.events.length, sender.code], [11, 11, 0]);
});

test('a signature may cover the prefix that a proxy has removed', async () => {
  const app = await createApp();
  const path = `/apps/${app.id}/channels`;
  const url = `http://${one}${path}?${service(app).createSignedQueryString({ method: 'GET', path: `/ws${path}` })}`;
  const status = async (/** @type {string} */ prefix) => (await fetch(url, { headers: { 'x-forwarded-prefix': prefix } })).status;
  assert.deepEqual([await status('/ws/'), await status('/other')], [200, 401]);
});

test('no route of one app sees or reaches another', async () => {
  const [ours, theirs, channel] = [await createApp({ id: 'shop' }), await createApp({ id: 'shop2' }), 'presence-cache-a'];
  const ann = await Raw.connect(theirs);
  await service(theirs).trigger(channel, 'cached', 1);
  await ann.send('pusher:signin', service(theirs).authenticateUser(ann.id, { id: 'ann' })).next();
  await notSubscribed(ann.subscribe(ours, channel), /Invalid key/);
  await ann.subscribe(theirs, channel).next();
  assert.equal((await ann.next()).event, 'cached');
  for (const address of [node(1).api, one]) {
    const [from, intruder] = [service(ours, address), service({ ...ours, id: theirs.id }, address)];
    const info = { info: 'subscription_count,cache' };
    for (const [path, empty] of Object.entries({
      '/channels': { channels: {} },
      '/connections': { connections: 0 },
      [`/channels/${channel}`]: { occupied: false, subscription_count: 0, cache: null },
      [`/channels/${channel}/users`]: { users: [] },
    })) {
      assert.deepEqual(await query(from, path, info), empty);
      await assert.rejects(query(intruder, path), { status: 401 });
    }
  }
  /** @type {((from: ReturnType<typeof service>) => Promise<unknown>)[]} */
  const writes = [
    (from) => from.trigger(channel, 'e', 1),
    (from) => from.triggerBatch([{ channel, name: 'e', data: 1 }]),
    (from) => from.sendToUser('ann', 'e', 1),
    (from) => from.terminateUserConnections('ann'),
    (from) => from.post({ path: '/users/ann/force_reconnect', body: '' }),
  ];
  for (const write of writes) {
    await write(service(ours));
    await assert.rejects(write(service({ ...ours, id: theirs.id })), { status: 401 });
  }
  assert.deepEqual((await join(client(ours, one, 'bob'), channel)).members(), ['bob']);
  await service(theirs).trigger(channel, 'own', 1);
  assert.equal((await ann.next()).event, 'own');
});

test('a client that answers no ping is closed', async () => {
  await until(() => silent.code, 4201);
  assert.equal((await quiet.send('pusher:ping').next()).event, 'pusher:pong');
});
