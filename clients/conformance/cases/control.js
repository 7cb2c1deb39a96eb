/** Decisions of the cluster about sockets: policies, kicks, bans, logouts, drains and apps. */
import assert from 'node:assert/strict';
import { APP } from '../harness/testbed.js';
import { eventually, later, show } from '../harness/time.js';
import { callThrough } from './calls.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Close codes: by a service or a ban, by a policy, at two limits, for a drain, and in doubt. */
export const CLOSE = { kicked: 4003, superseded: 4004, limit: 4105, slow: 4130, restart: 1012, tryAgain: 1013 };

/** Close code after a logout. */
const LOGGED_OUT = 4001;

/** @param {Trial} trial */
export async function newestWins(trial) {
  await trial.warmUp('pool');

  const identity = { user: trial.name('user'), policy: 'newest_wins' };
  let owner = await trial.connect('single', identity);
  for (const role of /** @type {const} */ (['pool', 'single', 'single', 'pool', 'pool', 'single'])) {
    const newcomer = trial.open(await trial.testbed.server(role), identity);
    await newcomer.welcome();
    later(owner.command('serve'));
    await trial.pushes.deliver(trial.service, { user: identity.user }, [newcomer]);
    await assertClosed(owner, [CLOSE.superseded]);
    assertNeverServed(owner);
    owner = newcomer;
  }
  await trial.service.lists(identity.user, [owner]);
  assert((await owner.succeed('serve')).may, 'the last newcomer is not served');
}

/** @param {Trial} trial */
export async function oldestWins(trial) {
  const identity = { user: trial.name('user'), policy: 'oldest_wins' };
  const servers = [await trial.testbed.server('single'), await trial.testbed.server('pool')];
  const owner = await trial.connect('single', identity);
  for (const server of servers) {
    const refused = trial.open(server, identity);
    await assertClosed(refused, [CLOSE.superseded], 'conflict');
    assert(!refused.find('welcome'), `${refused.name} gets welcome, although another socket has its place`);
  }
  await trial.pushes.deliver(trial.service, { user: identity.user }, [owner]);
  owner.drop();
  await trial.service.lists(identity.user, []);

  const rivals = [...servers, ...servers].map((server) => trial.open(server, identity));
  for (const rival of rivals)
    await rival.until('gets welcome or is closed', () => rival.find('welcome') ?? rival.closure);
  const winners = rivals.filter((rival) => rival.find('welcome'));
  assert.equal(winners.length, 1, `${winners.length} of 4 sockets that race for one place get welcome`);
  await trial.pushes.deliver(trial.service, { user: identity.user }, winners);
}

/** @param {Trial} trial */
export async function kick(trial) {
  const user = trial.name('user');
  const [kicked, kept] = [await trial.connect('single', { user }), await trial.connect('single', { user })];
  const reason = 'Konto gelöscht';
  await trial.service.request('POST', `/v1/users/${user}/disconnect`, { code: 4321, reason, devices: [kicked.device] });
  await assertClosed(kicked, [4321], reason);
  await trial.service.lists(user, [kept]);
  await trial.pushes.deliver(trial.service, { user }, [kept]);
}

/** @param {Trial} trial */
export async function ban(trial) {
  const { service } = trial;
  const user = trial.name('user');
  const clients = [await trial.connect('single', { user }), await trial.connect('pool', { user })];
  // The reason is longer than a close frame can hold.
  await service.request('PUT', `/v1/bans/${user}`, { reason: 'ü'.repeat(200) });
  for (const client of clients) await assertClosed(client, [CLOSE.kicked]);
  await service.lists(user, []);
  const refused = trial.open(await trial.testbed.server('single'), { user, policy: 'newest_wins' });
  await assertClosed(refused, [CLOSE.superseded, CLOSE.kicked], 'forbidden');
  assert(!refused.find('welcome'), 'a banned user gets welcome');
  await service.request('DELETE', `/v1/bans/${user}`, undefined, 404);
  await trial.pushes.deliver(service, { user }, [await trial.connect('single', { user })]);
}

/** @param {Trial} trial */
export async function logout(trial) {
  const { service } = trial;
  const client = await trial.connect('single');
  const { user } = client;
  await service.request('POST', `/v1/users/${user}/logout`, {});
  await assertClosed(client, [LOGGED_OUT]);
  await service.lists(user, []);

  // The server itself decides whether the user has signed in again.
  await trial.pushes.deliver(service, { user }, [await trial.connect('single', { user })]);
}

/** @param {Trial} trial */
export async function drain(trial) {
  const { service } = trial;
  const [drained, bystander] = [await trial.connect('single'), await trial.connect('pool')];
  const path = `/v1/gateways/${encodeURIComponent(drained.gateway)}/drain`;
  await service.request('POST', path, {});
  await assertClosed(drained, [CLOSE.restart]);
  await service.lists(drained.user, []);
  await trial.pushes.deliver(service, { user: bystander.user }, [bystander]);
  await service.request('DELETE', path, undefined, 404);
  // The server may turn sockets away until its next sync.
  await eventually('the server takes sockets after the end of its drain', () =>
    trial.connect('single').catch(() => false),
  );
}

/** @param {Trial} trial */
export async function apps(trial) {
  const [user, topic] = [trial.name('user'), trial.name('room')];
  // With the same names, each side would take the place of the other.
  const identity = { user, policy: 'newest_wins' };
  const sides = [
    { client: await trial.connect('single', identity), service: trial.service },
    { client: await trial.connect('tenant', identity), service: trial.service.in(APP) },
  ];
  for (const { client } of sides) await client.join(topic);
  for (const { client, service } of sides) {
    await service.lists(user, [client]);
    for (const sender of [service, client])
      for (const target of [{ user }, { topic }, { all: /** @type {const} */ (true) }])
        await trial.pushes.deliver(sender, target, [client]);
    const call = await callThrough(trial, client, client);
    client.send({ do: 'answer', re: call.frame.id, data: null });
    assert.equal((await call.result).outcome, 'reply', `a call in the app of ${client.name} has no reply`);
  }
}

/**
 * Waits until the server closes a socket.
 * @param {Client} client
 * @param {number[]} codes
 * @param {string} [reason]
 */
export async function assertClosed(client, codes, reason) {
  const closure = await client.closed();
  const isExpected = codes.includes(closure.code) && closure.reason === (reason ?? closure.reason);
  assert(isExpected, `${client.name} is closed with ${show(closure)}, not with ${codes.join(' or ')} ${reason ?? ''}`);
}

/**
 * Checks that `serve` was never granted to a client that has asked only after it lost its place.
 * @param {Client} client
 */
export function assertNeverServed(client) {
  assert(!client.all('done').some(({ may }) => may), `${client.name} is served after another socket has got its place`);
}
