/** Joins with a list: the earlier members of a room, and the events that continue that list. */
import assert from 'node:assert/strict';
import { MemberRule } from '../harness/member-rule.js';
import { eventually, show } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Rooms that three clients join at the same moment. */
const ROOMS = 20;

/** Client in one room. */
class Guest {
  /** `done` of the latest join. */
  #done;

  /**
   * @param {Client} client
   * @param {string} topic
   */
  static async enter(client, topic) {
    return new Guest(client, topic, await client.succeed('join', { topic, members: true }));
  }

  /**
   * @param {Client} client
   * @param {string} topic
   * @param {import('../harness/client.js').Frame} done
   */
  constructor(client, topic, done) {
    this.client = client;
    this.topic = topic;
    this.#done = done;
    /** @type {string[]} */
    this.earlier = done.users;
  }

  /** Events since the list, such as `joined alice`. */
  get events() {
    const { frames } = this.client;
    const later = frames.slice(frames.indexOf(this.#done));
    const ofRoom = later.filter(({ type, topic }) => type.startsWith('member.') && topic === this.topic);
    return ofRoom.map(({ type, user }) => `${type.split('.')[1]} ${user}`);
  }

  /** @param {string[]} expected */
  async gets(expected) {
    await this.client.until(`gets ${show(expected)} in ${this.topic}`, () => this.events.length >= expected.length);
    assert.deepEqual(this.events, expected, `${this.client.name} gets ${show(this.events)}, not ${show(expected)}`);
  }
}

/** @param {Client} client */
const joined = ({ user }) => `joined ${user}`;

/** @param {Client} client */
const left = ({ user }) => `left ${user}`;

/** @param {Trial} trial */
export async function simultaneousJoins(trial) {
  const clients = [await trial.connect('single'), await trial.connect('single'), await trial.connect('pool')];
  const rule = await setRule(trial, clients);

  for (let room = 0; room < ROOMS; room++) {
    const topic = rule.topic(String(room));
    const guests = await Promise.all(clients.map((client) => Guest.enter(client, topic)));
    guests.sort((one, other) => one.earlier.length - other.earlier.length);

    const order = guests.map(({ client }) => client);
    for (const [place, guest] of guests.entries()) {
      const earlier = order.slice(0, place).map(({ user }) => user);
      assert.deepEqual(guest.earlier, earlier, `the lists of ${topic} are ${show(guests.map((one) => one.earlier))}`);
      await guest.gets(order.slice(place + 1).map(joined));
    }

    // The cluster of the suite has a low limit of memberships.
    await Promise.all(clients.map((client) => client.succeed('leave', { topic })));
  }
}

/** @param {Trial} trial */
export async function lifeOfRoom(trial) {
  // The order of the arrivals is not that of the names.
  const plain = await trial.connect('pool', { user: trial.name('zoe') });
  const host = await trial.connect('single', { user: trial.name('max') });
  const visitor = await trial.connect('pool', { user: trial.name('ann') });
  const rule = await setRule(trial, [plain, host, visitor]);
  const topic = rule.topic('room');

  await plain.join(topic);
  const first = await Guest.enter(host, topic);
  assert.deepEqual(first.earlier, [plain.user]);
  assert.deepEqual((await Guest.enter(visitor, topic)).earlier, [plain.user, host.user]);
  await first.gets([joined(visitor)]);

  // A further socket and a repeated join keep the place of their user.
  const second = await Guest.enter(await trial.connect('pool', { user: host.user }), topic);
  const again = await Guest.enter(host, topic);
  assert.deepEqual([second.earlier, again.earlier], [[plain.user], [plain.user]]);
  visitor.drop();
  for (const guest of [second, again]) await guest.gets([joined(visitor), left(visitor)]);

  await host.succeed('leave', { topic });
  plain.drop();
  await second.gets([joined(visitor), left(visitor), left(plain)]);
  await host.flush();
  await again.gets([joined(visitor), left(visitor)]);

  const removedAt = performance.now();
  await rule.remove([second.client]);
  await second.client.until('gets missed after the end of the rule', () => second.client.hasMissedSince(removedAt));

  const { error } = await host.command('join', { topic, members: true });
  assert.match(String(error), /switchboard member-rules set/);
  await eventually('the refused join is undone', async () => {
    const { gateways } = await trial.service.get(`/v1/topics/${topic}`);
    return !gateways.includes(host.gateway);
  });
}

/** @param {Trial} trial */
export async function killedCarrier(trial) {
  const { service, cluster, testbed } = trial;
  const host = await trial.connect('single');
  const visitor = await trial.connect('pool');
  const doomed = await trial.connect('relayed');
  const rule = await setRule(trial, [host, visitor, doomed]);
  const topic = rule.topic('room');
  const guest = await Guest.enter(host, topic);
  const began = performance.now();

  await Guest.enter(doomed, topic);
  await testbed.retire(['relayed']);
  const expected = [joined(doomed), left(doomed)];
  await guest.gets(expected);

  const carrier = await service.carrier(host);
  for (let visit = 0; visit < 12; visit++) {
    if (visit === 4) await cluster.gateway(carrier).process.kill();
    await Guest.enter(visitor, topic);
    await visitor.succeed('leave', { topic });
    await service.listsUsers(topic, [host.user]);
    expected.push(joined(visitor), left(visitor));
  }
  await eventually(`${host.session} has left ${carrier}`, async () => (await service.carrier(host)) !== carrier);

  await guest.gets(expected);
  assert(!host.hasMissedSince(began), `${host.name} gets missed`);
}

/**
 * @param {Trial} trial
 * @param {Client[]} clients
 */
async function setRule(trial, clients) {
  const rule = await MemberRule.watch(trial);
  await rule.set(clients);
  return rule;
}
