/** Status of the client, and changes in the presence of others. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import type { MembersEvent, PresenceEvent } from 'switchboard-client';

import { latest, pass, reconnect, settled, start, useFakeTime } from './fake-gateway.js';

useFakeTime();

const statuses = () => latest().frames('status').map(({ data }) => data);
const show = (fields: object) => latest().receive({ type: 'presence', topic: 'room', ...fields });

test('the status follows each welcome, and quick changes are combined', async () => {
  const [client] = await start();
  client.setStatus('away');
  await latest().welcome();
  for (const status of ['a', 'b', { typing: true }]) {
    client.setStatus(status);
    await latest().confirmAll();
  }
  await pass(100);
  assert.deepEqual(statuses(), ['away', { typing: true }]);
  await reconnect();
  await latest().welcome({ resumed: true });
  await latest().confirmAll();
  client.setStatus(null);
  await pass(100);
  assert.deepEqual(statuses(), [{ typing: true }, null]);
  await reconnect();
  await latest().welcome();
  assert.deepEqual(statuses(), []);
});

test('a status is repeated after a temporary error, and a large one changes nothing', async () => {
  const [client, events] = await start();
  await latest().welcome();
  const largest = 'ü'.repeat(255);
  client.setStatus(largest);
  client.setStatus(`${largest}!`);
  await settled();
  await latest().receive({ type: 'error', re: latest().frames('status')[0]?.id, code: 'overloaded', temporary: true });
  await pass(2000);
  await latest().confirm('status');
  await pass(2000);
  assert.deepEqual([statuses(), events.slice(2)], [[largest, largest], ['error too_large']]);
});

test('a status with bytes changes nothing', async () => {
  const [client, events] = await start();
  await latest().welcome();
  const bytes = Uint8Array.of(1, 2);
  for (const status of ['away', bytes, bytes.buffer, { photo: new Blob([bytes]) }]) client.setStatus(status);
  await settled();
  assert.deepEqual([statuses(), events.slice(2)], [['away'], Array(3).fill('error bad_request')]);
});

test('another user does not inherit the status', async () => {
  const [client] = await start();
  const login = async (user: string, prepare: () => void) => {
    client.disconnect();
    prepare();
    client.connect();
    await pass(0);
    await latest().welcome({ user });
    return statuses();
  };
  client.setStatus('of alice');
  await latest().welcome();
  assert.deepEqual(await login('carol', () => undefined), []);
  assert.deepEqual(await login('dora', () => { client.setStatus('of dora'); }), ['of dora']);
  assert.deepEqual(await login('erin', () => { client.reset(); }), []);
});

/** Watches a room in which bob has the connection `b`. No grace hides a leave. */
async function watch() {
  const [client] = await start({ presenceGrace: 0 });
  const room = client.subscribe('room', { presence: true });
  await latest().welcome();
  await show({ state: { b: { user: 'bob' } } });
  const [members, presence] = [[] as MembersEvent[], [] as PresenceEvent[]];
  room.on('members', (event) => members.push(event)).on('presence', (event) => presence.push(event));
  return { room, members, presence };
}

test('a subscriber that resumes is neither a leave nor a join of a member', async () => {
  const { room, members, presence } = await watch();
  const [bob, resumed] = [{ user: 'bob' }, { user: 'bob', replaces: 'b' }];
  await show({ joins: { c: resumed }, leaves: { b: bob } });
  await show({ state: { c: resumed } });
  await pass(5000);
  assert.deepEqual([members, [...room.presence]], [[], [['c', bob]]]);
  assert.deepEqual(presence, [
    { joins: { c: resumed }, leaves: { b: { ...bob, replacedBy: 'c' } }, count: 1 },
    { joins: {}, leaves: {}, count: 1 },
  ]);
});

test('a new status or meta is an update of the member, from any of its tabs', async () => {
  const { room, members } = await watch();
  const [away, renamed] = [{ user: 'bob', status: 'away' }, { user: 'bob', meta: { name: 'Bob' } }];
  await show({ joins: { second: { user: 'bob' } } });
  await show({ joins: { b: away } });
  await show({ joins: { second: renamed } });
  assert.deepEqual(members, [away, renamed].map((member) => ({ joins: [], leaves: [], updates: [member] })));
  assert.deepEqual([room.members.get('bob'), room.presence.get('b')], [renamed, away]);
});
