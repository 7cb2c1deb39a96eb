/** Rooms under a member rule, targeted or not. */
import assert from 'node:assert/strict';
import { becomes } from '../../harness/time.js';
import { PREFIXES, Stage } from './stage.js';

/** @import { Check } from '../engine/framework.js' */

/** @type {Check} */
export async function memberRules(fleet) {
  const { service } = fleet;
  const stage = await Stage.open(fleet);
  const rooms = PREFIXES.map((prefix) => prefix + fleet.name('room'));
  const listed = async (/** @type {string} */ topic) => {
    const { users, complete } = await service.get(`/v1/topics/${encodeURIComponent(topic)}/users`);
    return complete ? users : 'incomplete';
  };
  // The sockets of this variant have no users.
  const users = (/** @type {unknown[]} */ ...names) => (fleet.variant === 'plain' ? [] : names);

  // The rule comes late for these clients, of which the second one is a guest.
  const early = await stage.connect('a-early1');
  await stage.join({ 'a-early1': rooms, b2: rooms });
  await service.request('PUT', '/v1/member-rules/all', { topics: ['*'], grace_ms: 0 });
  fleet.defer(() => service.request('DELETE', '/v1/member-rules/all', undefined, 404));
  for (const room of rooms) await becomes(`the users of ${room}`, () => listed(room), users(early));

  const late = await stage.connect('b-late1');
  await stage.join({ 'b-late1': rooms });
  for (const room of rooms) assert.deepEqual(await listed(room), users(early, late));

  const chatter = await stage.connect('c-chat1', '/chat', { rooms });
  for (const room of rooms) await becomes('the users in /chat', () => listed(`/chat#${room}`), users(chatter));

  if (fleet.variant !== 'plain') {
    await service.request('POST', `/v1/users/${chatter}/unsubscribe`, { topics: rooms.map((room) => `/chat#${room}`) });
    for (const room of rooms) await becomes('the users in /chat', () => listed(`/chat#${room}`), []);
  }

  // Neither the room of the socket's ID nor the topic of its namespace counts.
  /** @type {{ topics: { topic: string, member?: boolean }[] }} */
  const { topics } = await service.get(`/v1/users/${early}/topics`);
  const memberships = topics.filter(({ member }) => member).map(({ topic }) => topic);
  assert.deepEqual(memberships.sort(), users(...rooms).sort());

  await stage.at('c', ...rooms.map((room) => ({ method: 'leave_room', ...stage.socketOf('a-early1'), room })));
  stage.client('b-late1').socket.close();
  for (const room of rooms) await becomes(`the users of ${room}`, () => listed(room), []);
}
