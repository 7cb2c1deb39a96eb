/** Channels of all kinds, with clients at two gateways and services at every listener. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Raw, api, client, createApp, gateway, join, node, query, service, until } from './cluster.js';

const [one, two] = [gateway(1).clients, gateway(2).clients];
const listeners = [node(1).api, gateway(1).api, two];

test('events arrive in order from every listener, but not at the excluded socket', async () => {
  const app = await createApp();
  const [ann, bob] = [client(app, one), client(app, two)];
  for (const name of ['orders', 'private-a,b;c=@', 'private-encrypted-x', 'x'.repeat(200)]) {
    const [ofAnn, ofBob] = [await join(ann, name), await join(bob, name)];
    for (const address of listeners) {
      await service(app, address).trigger(name, 'App\\Events\\Others', { ä: 1 }, { socket_id: bob.connection.socket_id });
      await service(app, address).triggerBatch([1, 2].map((n) => ({ channel: name, name: 'n', data: [n] })));
    }
    const batch = [1, 2].map((n) => ['n', [n]]);
    await until(() => ofAnn.events, listeners.flatMap(() => [['App\\Events\\Others', { ä: 1 }], ...batch]));
    await until(() => ofBob.events, listeners.flatMap(() => batch));
  }
});

test('two tabs at two gateways are one member', async () => {
  const app = await createApp();
  const room = await join(client(app, one, 'ann'), 'presence-room');
  const [first, second] = [client(app, one, 'bob'), client(app, two, 'bob')];
  await join(first, 'presence-room');
  assert.deepEqual((await join(second, 'presence-room')).members(), ['ann', 'bob']);
  const [info, counts] = ['user_count,subscription_count', { user_count: 2, subscription_count: 3 }];
  for (const from of listeners.map((address) => service(app, address))) {
    assert.deepEqual(await query(from, '/channels'), { channels: { 'presence-room': {} } });
    const listed = await query(from, '/channels', { filter_by_prefix: 'presence-', info });
    assert.deepEqual(listed, { channels: { 'presence-room': counts } });
    assert.deepEqual(await query(from, '/channels/presence-room', { info }), { occupied: true, ...counts });
    assert.deepEqual(await query(from, '/channels/empty'), { occupied: false });
    assert.deepEqual(await query(from, '/channels/presence-room/users'), { users: [{ id: 'ann' }, { id: 'bob' }] });
    assert.deepEqual(await (await from.trigger('presence-room', 'e', 1, { info })).json(), listed);
    const event = { channel: 'presence-room', name: 'e', data: 1 };
    assert.deepEqual(await (await from.triggerBatch([{ ...event, info }, event])).json(), { batch: [counts, {}] });
  }
  first.disconnect();
  await until(async () => (await query(service(app), '/channels/presence-room', { info })).subscription_count, 2);
  await join(client(app, one, 'cy'), 'presence-room');
  second.unsubscribe('presence-room');
  await until(room.moves, ['+bob', '+cy', '-bob']);
  assert.deepEqual(room.events[0], ['member_added', { id: 'bob', info: { name: 'BOB' } }]);
});

test('a service gets the info of a member whose name was cut in an emoji', async () => {
  const [app, name] = [await createApp(), 'Ann 😀'.slice(0, -1)];
  const ann = await Raw.connect(app, one);
  await ann.subscribe(app, 'presence-room', { user_id: 'ann', user_info: { name } }).next();
  const { users } = await query(service(app), '/channels/presence-room/users', { with_user_info: 1 });
  assert.deepEqual(users, [{ id: 'ann', user_info: { name } }]);
});

test('frames have the forms that the mobile libraries need', async () => {
  const [app, channel] = [await createApp(), 'presence-room'];
  const [ten, bob] = [await Raw.connect(app, one), await Raw.connect(app, two)];
  const event = 'pusher_internal:subscription_succeeded';
  const alone = { event, channel, data: '{"presence":{"ids":["10"],"hash":{"10":{}},"count":1}}' };
  assert.deepEqual(await ten.subscribe(app, channel, { user_id: 10 }).next(), alone);
  ten.send('pusher:unsubscribe', { channel }).subscribe(app, channel, { user_id: '10' });
  assert.deepEqual(await ten.next(), alone);
  await bob.subscribe(app, channel, { user_id: 'bob' }).next();
  assert.equal((await ten.next()).data, '{"user_id":"bob","user_info":{}}');
  bob.send('client-typing', { on: true }, { channel, user_id: 'ann' }).send('client-text', ' as it is', { channel });
  assert.deepEqual(await ten.next(), { event: 'client-typing', channel, data: '{"on":true}', user_id: 'bob' });
  assert.equal((await ten.next()).data, ' as it is');
  assert.deepEqual(await bob.send('pusher:ping').next(), { event: 'pusher:pong', data: '{}' });
});

test('a cache channel keeps the last event of services, also without subscribers', async () => {
  const app = await createApp();
  const early = await join(client(app, one), 'cache-empty');
  await until(() => early.events.map(([event]) => event), ['cache_miss']);
  for (const name of ['cache-a', 'private-cache-a', 'private-encrypted-cache-a', 'presence-cache-a']) {
    await service(app, node(1).api).triggerBatch([1, 2].map((n) => ({ channel: name, name: 'price', data: [n] })));
    const late = await join(client(app, two), name);
    await until(() => late.events, [['price', [2]]]);
  }
  await api('POST', `/v1/topics/cache-empty/push?app=${app.id}`, { event: 'price', data: [3] });
  const { cache } = await query(service(app, node(1).api), '/channels/cache-empty', { info: 'cache' });
  assert.ok(cache.data === '[3]' && cache.ttl > 1700, JSON.stringify(cache));
});

test('subscribers learn their number', async () => {
  const app = await createApp({ subscription_count: true });
  const [{ channel }, other] = [await join(client(app, one), 'orders'), client(app, two)];
  await join(other, 'orders');
  await until(() => channel.subscriptionCount, 2);
  other.disconnect();
  await until(() => channel.subscriptionCount, 1);
});

test('every listener has the health checks of Reverb and soketi', async () => {
  for (const address of listeners) {
    assert.deepEqual(await (await fetch(`http://${address}/up`)).json(), { health: 'OK' });
    assert.equal(await (await fetch(`http://${address}/ready`)).text(), 'OK');
  }
});
