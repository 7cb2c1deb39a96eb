/** Checks of what Redis can't do, through a real ASGI server. */
import assert from 'node:assert/strict';
import { becomes } from '../../harness/time.js';
import { Stage } from './stage.js';

/** @import { Check } from '../engine/framework.js' */

/** @type {Check} */
export async function users(fleet) {
  const [stage, { service }] = [new Stage(fleet), fleet];
  const [group, alice, bob] = [fleet.name('group'), fleet.name('alice'), fleet.name('bob')];
  const aware = await stage.open(0, { groups: [group], kind: 'aware', user: alice });
  const unaware = await stage.open(1, { groups: [group], user: bob });
  const guest = await stage.open(2, { groups: [group], kind: 'aware' });
  const members = async () => {
    /** @type {{ members: { user: string }[] }} */
    const list = await service.get(`/v1/topics/${group}/members`);
    return list.members.map(({ user }) => user).sort();
  };
  await becomes('the list of members', members, [alice, bob]);

  await service.push({ user: alice }, { event: 'hello', data: 1 });
  await becomes('the inbox of the user', () => aware.inbox.messages, [['hello', null, '1']]);
  await service.push({ topic: group }, { event: 'news', data: 2 });
  await becomes('the inbox of the guest', () => guest.inbox.messages, [['news', group, '2']]);
  const call = { event: 'ask', data: 3, timeout_ms: 60_000 };
  assert.deepEqual((await service.request('POST', `/v1/users/${alice}/call`, call)).reply, ['a', 'ask', 3]);
  assert.equal((await service.request('POST', `/v1/users/${bob}/call`, call)).error.code, 'no_handler');
  await unaware.perform('group_discard', group, unaware.channel);
  await becomes('the list of members', members, [alice]);

  await Promise.all([aware, guest].map((client) => stage.close(client)));
  await becomes('the list of servers', async () => (await service.get(`/v1/topics/${group}`)).gateways, []);
}

/** @type {Check} */
export async function evictions(fleet) {
  // The ban and the exclusive place outlast a fleet.
  const [stage, { service }, user] = [new Stage(fleet), fleet, fleet.name(fleet.variant)];
  // Daphne sends no reason.
  const close = (/** @type {number} */ code, reason = '') => [code, fleet.variant === 'daphne' ? '' : reason];
  const first = await stage.open(0, { user: { user, policy: 'newest_wins' } });
  const second = await stage.open(1, { user: { user, policy: 'newest_wins' }, kind: 'blocking' });
  assert(first.channel && second.channel, 'a consumer has not started');
  await becomes('the close code of the replaced client', () => first.closed?.[0], 4004);

  const refused = await stage.open(2, { user: { user, policy: 'oldest_wins' } });
  assert.deepEqual([refused.channel, refused.closed], ['', close(4004, 'conflict')]);

  await service.request('POST', `/v1/users/${user}/disconnect`, { code: 4321, reason: 'enough' });
  await becomes('the close of the kicked client', () => second.closed, close(4321, 'enough'));

  await service.request('PUT', `/v1/bans/${user}`, {});
  const banned = await stage.open(0, { user });
  assert.deepEqual([banned.channel, banned.closed], ['', close(4004, 'forbidden')]);
}

/** @type {Check} */
export async function memberRules(fleet) {
  const { service } = fleet;
  const stage = new Stage(fleet);
  const group = fleet.name('group');
  const alice = fleet.name('alice');
  const bob = fleet.name('bob');
  const listed = async () => {
    const { users, complete } = await service.get(`/v1/topics/${group}/users`);
    return complete ? users : 'incomplete';
  };

  const early = await stage.open(0, { groups: [group], user: alice });
  const late = await stage.open(1, { user: bob, kind: 'blocking' });
  const guest = await stage.open(2, { groups: [group] });
  await service.request('PUT', '/v1/member-rules/groups', { topics: [group], grace_ms: 0 });
  fleet.defer(() => service.request('DELETE', '/v1/member-rules/groups', undefined, 404));
  await becomes('the users under a late rule', listed, [alice]);

  await guest.perform('group_add', group, late.channel);
  assert.deepEqual(await listed(), [alice, bob]);

  await guest.perform('group_discard', group, early.channel);
  await becomes('the users after a discard', listed, [bob]);
  await stage.close(late);
  await becomes('the users after the end of a consumer', listed, []);
}
