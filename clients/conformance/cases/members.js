/** Member rules: the users of a topic, and the events of their arrivals and departures. */
import assert from 'node:assert/strict';
import { MEMBERSHIPS_MAX } from '../harness/cluster.js';
import { MemberRule } from '../harness/member-rule.js';
import { APP } from '../harness/testbed.js';
import { becomes, eventually, show } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Service } from '../harness/service.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Grace period that outlasts any case. */
const LONG_GRACE_MS = 300_000;

/** Time from which a join may have returned unconfirmed, as it does in an outage. */
const OUTAGE_MS = 2500;

/** @param {Trial} trial */
export async function firstAndLast(trial) {
  const { service } = trial;
  const user = trial.name('user');
  const first = await trial.connect('single', { user });
  const second = await trial.connect('single', { user });
  const remote = await trial.connect('pool', { user });
  const other = await trial.connect('single');
  const { rule, topic } = await occupy(trial, first, [remote]);

  for (const client of [first, second]) await client.join(topic);
  await first.succeed('leave', { topic });
  // The worker has the topic already, so this join waits only for the member.
  await assertListedAfter(trial, topic, other, () => other.succeed('join', { topic }));
  await other.succeed('leave', { topic });

  await remote.join(topic);
  await service.listsUsers(topic, [user]);
  second.drop();
  await service.lists(user, [first, remote]);
  await assertListedAfter(trial, topic, other, () =>
    eventually('a service subscribes a client', async () => (await subscribe(service, other, topic)).connections),
  );
  other.drop();
  await service.listsUsers(topic, [user]);

  await service.request('POST', `/v1/users/${user}/unsubscribe`, { topics: [topic] });
  const visit = [`joined ${other.user}`, `left ${other.user}`];
  await rule.hasEvents(topic, ['occupied', `joined ${user}`, ...visit, ...visit, `left ${user}`, 'vacated']);
}

/** @param {Trial} trial */
export async function lateAndRemovedRule(trial) {
  const client = await trial.connect('single');
  const rule = await MemberRule.watch(trial);
  const topic = rule.topic('room');
  await client.join(topic);

  await rule.set([client]);
  await assertFirstCompleteList(trial.service, topic, client);

  await rule.remove([client]);
  await rule.hasEvents(topic, stayOf(client));
  await trial.pushes.deliver(trial.service, { topic }, [client]);

  await rule.set([client]);
  await assertFirstCompleteList(trial.service, topic, client);
}

/** @param {Trial} trial */
export async function reload(trial) {
  const { service } = trial;
  const before = await trial.connect('single');
  const { user } = before;
  const { rule, topic } = await occupy(trial, before, [], LONG_GRACE_MS);

  before.drop();
  await service.lists(user, []);
  await service.listsUsers(topic, [user]);

  const after = await trial.connect('pool', { user });
  await after.join(topic);
  await assertStayed(rule, topic, after, await trial.connect('single'));
}

/** @param {Trial} trial */
export async function refusedRegistration(trial) {
  const { relay } = trial.testbed;
  const service = trial.service.in(APP);
  const identity = { user: trial.name('user'), policy: 'oldest_wins' };
  const owner = await trial.connect('tenant', identity);
  const witness = await trial.connect('tenant');
  const rule = await MemberRule.watch(trial, service);
  const topic = rule.topic('room');
  await rule.set([owner]);

  // The library has the join before it can have the refusal.
  relay.hold();
  const refused = trial.open(await trial.testbed.server('tenant'), identity);
  await refused.opened();
  refused.send({ do: 'join', id: 1000, topic });
  await refused.command('leave', { topic: 'none' });
  relay.mend();
  await refused.closed();

  await witness.join(topic);
  await service.listsUsers(topic, [witness.user]);
  witness.drop();
  await rule.hasEvents(topic, stayOf(witness));
}

/** @param {Trial} trial */
export async function hostileNames(trial) {
  const text = `"'/../%2F <script>\\\u2028😀#?&,`;
  const clients = [
    await trial.connect('single', { user: trial.name(`*${text}`) }),
    await trial.connect('single', { user: '__proto__' }),
  ];
  const rule = await MemberRule.watch(trial);
  await rule.set(clients, { suffixes: ['any:*', 'star\\*', 'back\\\\*', '(a.c)+', 'ab*ba'] });

  const covered = [`any:${text}`, 'any:', 'star*', 'back\\slash', '(a.c)+', 'abba'].map((one) => rule.topic(one));
  const uncovered = ['ANY:', 'stars', 'back*', 'abc', 'aba'].map((one) => rule.topic(one));
  for (const client of clients) {
    await Promise.all([...uncovered, ...covered].map((topic) => client.succeed('join', { topic })));
  }

  const users = clients.map(({ user }) => user);
  for (const topic of covered) {
    await trial.service.listsUsers(topic, users);
    await rule.hasEvents(topic, ['occupied', ...users.map((user) => `joined ${user}`)]);
  }
  for (const topic of uncovered) await rule.hasEvents(topic, []);
}

/** @param {Trial} trial */
export async function limit(trial) {
  // No other case leaves a member in its grace period in this app.
  const service = trial.service.in(APP);
  const filler = await trial.connect('tenant');
  const client = await trial.connect('tenant');
  const log = (await trial.testbed.server('tenant')).followLog();
  const rule = await MemberRule.watch(trial, service);
  await rule.set([filler], { suffixes: ['full:*'] });

  const full = rule.topic('full:0');
  const topics = Array.from({ length: MEMBERSHIPS_MAX }, (_, number) => rule.topic(`full:${number}`));
  await Promise.all(topics.map((topic) => filler.succeed('join', { topic })));
  await service.listsUsers(full, [filler.user]);

  // A new subscription is refused and undone, unless its user is a member.
  const { error } = await client.command('join', { topic: full });
  assert.match(`${error}`, /memberships-max/, `a join beyond the limit ends with ${show(error)}`);
  await service.attempt('POST', `/v1/users/${client.user}/subscribe`, { topics: [full] });
  const twin = await trial.connect('tenant', { user: filler.user });
  await twin.join(full);
  await trial.pushes.deliver(service, { topic: full }, [filler, twin]);
  await service.listsUsers(full, [filler.user]);

  // Subscriptions that precede their rule stay.
  const late = ['late:1', 'late:2', 'late:3'].map((suffix) => rule.topic(suffix));
  for (const topic of late) await client.join(topic);
  await rule.set([client], { suffixes: ['full:*', 'late:*'] });
  for (const topic of late) {
    await isUnknown(service, topic, client);
    await trial.pushes.deliver(service, { topic }, [client]);
  }
  await eventually('the log names the limit', () => log().some((line) => line.includes('memberships-max')));

  filler.drop();
  for (const topic of late) await assertFirstCompleteList(service, topic, client);
}

/** @param {Trial} trial */
export async function changeOfCarrier(trial) {
  const { service, cluster } = trial;
  const client = await trial.connect('single');
  const { rule, topic } = await occupy(trial, client);

  const carrier = await service.carrier(client);
  await cluster.gateway(carrier).process.terminate();
  await eventually(`${client.session} has left ${carrier}`, async () => (await service.carrier(client)) !== carrier);
  await assertStayed(rule, topic, client, await trial.connect('single'));
}

/** @param {Trial} trial */
export async function endsOfSessions(trial) {
  const { service, testbed } = trial;
  const client = await trial.connect('relayed');
  const { rule, topic } = await occupy(trial, client);

  testbed.relay.cut();
  await rule.hasEvents(topic, stayOf(client));

  testbed.relay.mend();
  await service.listsUsers(topic, [client.user]);

  await testbed.retire(['relayed']);
  await rule.hasEvents(topic, [...stayOf(client), ...stayOf(client)]);
  await service.listsUsers(topic, []);
}

/**
 * Sets a rule, and makes a client the only member of a topic.
 * @param {Trial} trial
 * @param {Client} client
 * @param {Client[]} [others] at further workers that need the rule
 * @param {number} [graceMs]
 */
async function occupy(trial, client, others = [], graceMs = 0) {
  const rule = await MemberRule.watch(trial);
  const topic = rule.topic('room');
  await rule.set([client, ...others], { graceMs });

  await client.join(topic);
  await assertFirstCompleteList(trial.service, topic, client);
  return { rule, topic };
}

/**
 * Events of a topic whose only member comes and goes.
 * @param {Client} client
 */
function stayOf({ user }) {
  return ['occupied', `joined ${user}`, `left ${user}`, 'vacated'];
}

/**
 * @param {Service} service
 * @param {Client} client
 * @param {string} topic
 */
function subscribe(service, { user }, topic) {
  return service.request('POST', `/v1/users/${user}/subscribe`, { topics: [topic] });
}

/**
 * Waits until the list of a topic is empty and incomplete, because of the worker of a client.
 * @param {Service} service
 * @param {string} topic
 * @param {Client} client
 */
function isUnknown(service, topic, { gateway }) {
  const expected = { users: [], complete: false, unknown: [gateway] };
  return becomes(`the list of users of ${topic}`, () => service.users(topic), expected);
}

/**
 * Checks that a worker reports the rules only after its member.
 * @param {Service} service
 * @param {string} topic
 * @param {Client} client
 */
async function assertFirstCompleteList(service, topic, { user }) {
  const { users } = await eventually(`the list of users of ${topic} is complete`, async () => {
    const list = await service.users(topic);
    return list.complete && list;
  });
  assert.deepEqual(users, [user], `the complete list of ${topic} is ${show(users)}`);
}

/**
 * Checks that the first read after a confirmed subscription has its user.
 * @param {Trial} trial
 * @param {string} topic
 * @param {Client} client
 * @param {() => Promise<unknown>} join
 */
async function assertListedAfter(trial, topic, client, join) {
  const isListed = async () => (await trial.service.users(topic)).users.includes(client.user);
  const began = performance.now();
  await join();

  if (performance.now() - began < OUTAGE_MS) {
    assert(await isListed(), `${client.name} is not listed after its confirmed subscription`);
  } else {
    trial.notes.push('a slow join may precede its member');
    await eventually(`${client.name} is listed`, isListed);
  }
}

/**
 * Checks that the first member of a topic has had no further event up to the join of a witness.
 * @param {MemberRule} rule
 * @param {string} topic
 * @param {Client} member
 * @param {Client} witness
 */
async function assertStayed(rule, topic, member, witness) {
  await witness.join(topic);
  await rule.hasEvents(topic, ['occupied', `joined ${member.user}`, `joined ${witness.user}`]);
}
