/** Logins and changing rights, with real gateways. */

import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';

import { type Options, Switchboard } from 'switchboard-client';
import { WebSocket } from 'ws';

import { call, cluster, drain, mint, mintForTopic, sign, until } from './service.js';
import { transports } from './transport.js';

const clients: Switchboard[] = [];

afterEach(() => {
  for (const client of clients.splice(0)) client.disconnect();
});

/** Connects a client, and records its pushes and the decisions of services. */
async function connect(options: Options) {
  const client = new Switchboard(cluster.urls, { WebSocket, transports, timeout: cluster.patienceMs, ...options });
  const events: unknown[] = [];
  let gateway = '';
  client.on('connected', (event) => (gateway = event.gateway));
  client.on('push', ({ data }) => events.push(data));
  for (const event of ['subscribed', 'unsubscribed'] as const) client.on(event, ({ topic }) => events.push(`${event} ${topic}`));
  clients.push(client);
  client.connect();
  await client.ready();
  const move = async (): Promise<void> => {
    const drained = gateway;
    await drain(drained, () => gateway !== drained);
  };
  return { client, events, move };
}

test('the next login gets no push of the former one', async () => {
  let user = 'alice';
  const { client, events } = await connect({ getToken: () => mint(user) });
  client.disconnect();
  await call('users/alice/push', { data: 'for alice', ttl_ms: 30_000 });
  user = 'carol';
  client.connect();
  await client.ready();
  for (const name of ['alice', 'carol']) await call(`users/${name}/push`, { data: `to ${name}` });
  await until(() => events, ['to carol']);
});

test('an invitation takes effect on a live connection, by a new token or by one for the topic', async () => {
  const allowed: string[] = [];
  const { client, events, move } = await connect({ getToken: () => mint('dora', ...allowed) });
  allowed.push('dm:1');
  const handles = [
    client.subscribe('dm:1'),
    client.subscribe('dm:2', { getToken: (topic) => mintForTopic('dora', topic) }),
    client.subscribe('dm:3'),
    client.subscribe('dm:4', { token: mintForTopic('eve', 'dm:4') }),
  ];
  await until(() => handles.map(({ state }) => state), ['subscribed', 'subscribed', 'unsubscribed', 'unsubscribed']);
  await move();
  for (const { topic } of handles.reverse()) await call(`topics/${topic}/push`, { data: topic });
  await until(() => events, ['dm:2', 'dm:1']);
});

test('the client hears the decisions of a service, and a drain does not undo them', async () => {
  const { client, events, move } = await connect({ token: mint('finn', 'room', 'hall') });
  const [room, hall] = [client.subscribe('room'), client.subscribe('hall')];
  await until(() => [room.state, hall.state], ['subscribed', 'subscribed']);
  await call('users/finn/subscribe', { topics: ['dm'] });
  await call('users/finn/unsubscribe', { topics: ['room'] });
  const expected = ['subscribed dm', 'unsubscribed room'];
  await until(() => events, expected);
  const dm = client.subscribe('dm', { presence: true });
  await until(() => [...dm.members.keys()], ['finn']);
  const confirmed = new Promise((resolve) => hall.once('subscribed', resolve));
  await move();
  await confirmed;
  for (const topic of ['room', 'dm']) await call(`topics/${topic}/push`, { data: topic });
  await until(() => events, [...expected, 'dm']);
  assert.deepEqual([room.state, dm.state], ['unsubscribed', 'subscribed']);
  const again = client.subscribe('room');
  await until(() => again.state, 'subscribed');
});

test('a new token ends the topics, the presence and the followed users that it does not allow', async () => {
  let claims: object = { subscribe: ['team:*'], presence: true, follow: ['gus', 'hal'] };
  let tokens = 0;
  const getToken = () => {
    tokens += 1;
    return sign({ sub: 'gus', ...claims });
  };
  const { client, events, move } = await connect({ getToken });
  const handles = [
    client.subscribe('team:kept'),
    client.subscribe('team:lost'),
    client.subscribe('team:seen', { presence: true }),
    client.subscribe('dm:gus', { token: mintForTopic('gus', 'dm:gus') }),
  ];
  client.follow(['gus', 'hal']);
  const look = () => [...handles.map(({ state }) => state), client.isOnline('gus'), client.isOnline('hal')];
  await until(look, ['subscribed', 'subscribed', 'subscribed', 'subscribed', true, false]);

  claims = { subscribe: ['team:kept', 'team:seen'], follow: ['gus'] };
  await client.refresh();
  const narrowed = ['subscribed', 'unsubscribed', 'unsubscribed', 'subscribed', true, undefined];
  await until(look, narrowed);
  const tokensBefore = tokens;

  await move();
  await until(look, narrowed);
  for (const { topic } of handles.reverse()) await call(`topics/${topic}/push`, { data: topic });
  await until(() => events, ['unsubscribed team:lost', 'dm:gus', 'team:kept']);
  assert.equal(tokens, tokensBefore);
});

test('presence needs a claim, which a token for one topic can have', async () => {
  const { client } = await connect({ token: sign({ sub: 'ida', subscribe: ['news'] }), meta: { role: 'admin' } });
  const news = client.subscribe('news', { presence: true });
  const refusal = new Promise((resolve) => news.once('error', ({ code }) => { resolve(code); }));
  const dm = client.subscribe('dm:ida', { presence: true, token: sign({ sub: 'ida', topic: 'dm:ida', presence: true }) });
  await until(() => [news.state, [...dm.members.values()]], ['unsubscribed', [{ user: 'ida' }]]);
  assert.equal(await refusal, 'forbidden');
});
