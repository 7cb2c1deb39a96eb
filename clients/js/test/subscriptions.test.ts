/** Handles, presence by user, and decisions of services. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import type { Switchboard } from 'switchboard-client';

import { continuity, latest, pass, push, reconnect, settled, start, useFakeTime, WELCOME } from './fake-gateway.js';

useFakeTime();

const RESUMED = { resumed: true, missed: false };

/** Topics that the client has asked to join or to leave on its last socket. */
const asked = (type: string) => latest().frames(type).flatMap(({ topics }) => topics).filter((topic) => topic !== 'switchboard.probe');

async function connected(...topics: string[]): Promise<Switchboard> {
  const [client] = await start({ topics });
  await latest().welcome({ missed: false });
  await latest().confirmAll();
  return client;
}

test('a topic that is new after a resume does not count as resumed', async () => {
  const client = await connected();
  await reconnect();
  await latest().welcome({ resumed: true });
  const events = continuity(client.subscribe('new'));
  await latest().confirmAll();
  assert.deepEqual(events, ['new']);
});

test('a topic that the old gateway confirms during a move has missed pushes', async () => {
  const client = await connected();
  const old = latest();
  await old.receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0 });
  await pass(0);
  await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
  const events = continuity(client.subscribe('late'));
  await old.confirmAll();
  await latest().receive({ ...WELCOME, ...RESUMED });
  await latest().confirmAll();
  assert.deepEqual(events, ['new', 'missed']);
});

test('the client leaves a topic with its last handle', async () => {
  const client = await connected();
  const got: string[] = [];
  const first = client.subscribe('room').on('push', () => got.push('first'));
  await latest().confirmAll();
  const second = client.subscribe('room').on('push', () => got.push('second'));
  const events = continuity(second);
  await settled();
  await latest().receive(push(1, { topic: 'room' }));
  second.unsubscribe();
  second.unsubscribe();
  await latest().receive(push(2, { topic: 'room' }));
  assert.deepEqual([got, events, first.state, second.state], [['first', 'second', 'first'], ['new'], 'subscribed', 'unsubscribed']);
  assert.deepEqual([asked('subscribe'), asked('unsubscribe')], [['room'], []]);
  first.unsubscribe();
  await settled();
  assert.deepEqual(asked('unsubscribe'), ['room']);
});

test('a second call still finds the state, the presence and the listeners of the first', async () => {
  const client = await connected('news');
  let calls = 0;
  const count = () => (calls += 1);
  client.subscribe('room', { presence: true }).on('push', count);
  await latest().confirmAll();
  await latest().receive({ type: 'presence', topic: 'room', state: { a: { user: 'alice' } } });
  assert.deepEqual([client.subscribe('room').state, client.subscribe('room').presence.size], ['subscribed', 1]);
  const again = client.subscribe('room').on('push', count);
  await latest().receive(push(1, { topic: 'room' }));
  again.unsubscribe();
  client.subscribe('room').off('push', count);
  await latest().receive(push(2, { topic: 'room' }));
  assert.equal(calls, 1);
  client.subscribe('news').unsubscribe();
  client.unsubscribe('room');
  await settled();
  assert.deepEqual(asked('unsubscribe').slice(-2).sort(), ['news', 'room']);
});

test('programs that treat all handles as one subscription still leave the topic', async () => {
  const client = await connected();
  const ended: string[] = [];
  const listen = (topic: string) => client.subscribe(topic).on('unsubscribed', () => ended.push(topic));
  const [byLookup, byFirst, bare] = [listen('lookup'), listen('first'), client.subscribe('bare')];
  await latest().confirmAll();
  client.subscribe('lookup').unsubscribe();
  assert.equal(client.subscribe('first').state, 'subscribed');
  byFirst.unsubscribe();
  client.subscribe('bare').unsubscribe();
  assert.deepEqual([ended, byLookup.state, bare.state], [['lookup', 'first'], 'unsubscribed', 'unsubscribed']);
  await settled();
  await latest().confirmAll();
  assert.deepEqual(asked('unsubscribe').sort(), ['bare', 'first', 'lookup']);
});

test('a released handle leaves the topic to a handle without listeners', async () => {
  const client = await connected();
  const bare = client.subscribe('room');
  await latest().confirmAll();
  client.subscribe('room').on('push', () => undefined).release();
  await settled();
  assert.deepEqual([bare.state, asked('unsubscribe')], ['subscribed', []]);
  bare.release();
  await settled();
  assert.deepEqual(asked('unsubscribe'), ['room']);
});

test('members are users, and stay through a reload', async () => {
  const client = await connected();
  const room = client.subscribe('room', { presence: true });
  const changes: string[] = [];
  room.on('members', ({ joins, leaves }) => changes.push(...joins.map(({ user }) => `+${user}`), ...leaves.map(({ user }) => `-${user}`)));
  const show = (fields: object) => latest().receive({ type: 'presence', topic: 'room', ...fields });
  const [odd, bob] = [{ user: '__proto__' }, { user: 'bob' }];
  await show({ state: { a: odd, b: bob, c: bob } });
  await show({ leaves: { a: odd, b: bob } });
  await pass(4000);
  await show({ joins: { d: { ...odd, meta: { away: true } } }, leaves: { c: bob } });
  await pass(4999);
  assert.deepEqual(changes, ['+__proto__', '+bob']);
  await pass(1);
  assert.deepEqual([changes.at(-1), [...room.members.values()]], ['-bob', [{ ...odd, meta: { away: true } }]]);
  await show({ count: 1001 });
  await pass(5000);
  assert.deepEqual([changes.length, room.members.size], [3, 0]);
});

test('a resume does not undo what a service decided meanwhile, and repeats no event', async () => {
  const client = await connected('room');
  const [room, events] = [client.subscribe('room'), [] as string[]];
  for (const event of ['subscribed', 'unsubscribed'] as const) client.on(event, ({ topic }) => events.push(`${event} ${topic}`));
  await latest().receive({ type: 'subscribed', topics: ['dm'] });
  for (let round = 0; round < 2; round += 1) {
    await reconnect();
    await latest().welcome(RESUMED);
    await latest().receive({ type: 'subscribed', topics: ['dm'] }, { type: 'unsubscribed', topics: ['room'] });
    await latest().confirmAll();
    assert.deepEqual([room.state, asked('subscribe'), asked('unsubscribe')], ['unsubscribed', [], []]);
  }
  await reconnect();
  await latest().welcome({ missed: true });
  await latest().confirmAll();
  assert.deepEqual(events, ['subscribed dm', 'unsubscribed room', 'unsubscribed dm']);
});

test('a new subscription outdates the decision of a service, and a repeated one does not', async () => {
  const client = await connected('old');
  await reconnect();
  await latest().welcome(RESUMED);
  await latest().confirm('unsubscribe');
  const handles = [client.subscribe('old'), client.subscribe('new')];
  await settled();
  await latest().receive({ type: 'unsubscribed', topics: ['old', 'new'] });
  await latest().confirmAll();
  assert.deepEqual([handles.map(({ state }) => state), asked('unsubscribe')], [['unsubscribed', 'subscribed'], ['old']]);
});

test('a warning of the gateway is printed once, and the subscription works', async ({ mock }) => {
  const warn = mock.method(console, 'warn', () => undefined);
  const client = await connected();
  const room = client.subscribe('room:*');
  await settled();
  await latest().confirm('subscribe', { warning: 'not a pattern' });
  assert.equal(room.state, 'subscribed');

  await reconnect();
  await latest().welcome({ ...RESUMED, warning: 'not a pattern' });
  assert.deepEqual(warn.mock.calls.map((call) => call.arguments), [['switchboard:', 'not a pattern']]);
});
