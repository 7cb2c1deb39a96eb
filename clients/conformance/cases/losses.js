/** Pushes that a worker gives up, whose receivers at other workers have to learn of that. */
import assert from 'node:assert/strict';
import { eventually, later } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Target } from '../harness/pushes.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** @type {((client: Client) => Target)[]} */
const TARGETS = [
  ({ user }) => ({ user }),
  ({ connection }) => ({ connection }),
  ({ user }) => ({ topic: user }),
  ({ user }) => ({ topics: ['none', user] }),
];

/** Pushes that exceed the 32 MiB of a queue. */
const FILLERS = { count: 565, data: 'x'.repeat(60_000) };

/** @param {Trial} trial */
export async function expiredPushes(trial) {
  const receivers = await Promise.all(TARGETS.map((targetOf) => receiver(trial, targetOf)));
  const bystander = await trial.connect('single');
  const { sender, log } = await cutOffSender(trial);

  const outcomes = await Promise.all(receivers.map(({ target }) => sender.push(target, { event: 'lost', data: 1 })));
  assert.deepEqual(new Set(outcomes), new Set(['unavailable']));
  await logsLoss(log);

  const mendedAt = performance.now();
  trial.testbed.relay.mend();
  for (const { client } of receivers) await client.until('gets missed', () => client.hasMissedSince(mendedAt));
  await bystander.flush();
  assert(!bystander.hasMissedSince(mendedAt), `${bystander.name} gets missed, although no push was for this client`);
}

/** @param {Trial} trial */
export async function fullQueue(trial) {
  const client = await trial.connect('single');
  const { app, key } = trial.testbed.settings('tenant');
  const ofTenant = await trial.testbed.startWith({}, { app, key });
  trial.defer(() => ofTenant.process.kill());
  const tenant = await trial.open(ofTenant).registered();
  const { sender, log } = await cutOffSender(trial);

  const push = { event: 'lost', data: FILLERS.data };
  const fillers = Array.from({ length: FILLERS.count }, () => later(sender.push({ user: 'nobody' }, push)));
  assert.equal(await sender.push({ all: true }, push), 'unavailable');
  await logsLoss(log);

  const mendedAt = performance.now();
  trial.testbed.relay.mend();
  await client.until('gets missed', () => client.hasMissedSince(mendedAt));
  await Promise.all([...fillers, tenant.flush()]);
  assert(!tenant.hasMissedSince(mendedAt), `${tenant.name} gets missed for a push in another app`);

  // A repeated notice for everybody must not reach the clients of the next case.
  await trial.testbed.retire(['relayed']);
}

/** @param {Trial} trial */
export async function limitedPushes(trial) {
  const settings = { name: trial.name('key'), roles: ['gateway', 'push'], rate_per_second: 10 };
  const { body } = await trial.service.attempt('POST', '/v1/keys', settings);
  const server = await trial.testbed.startWith({ SWITCHBOARD_KEY: body.key });
  trial.defer(() => server.process.kill());
  const log = server.followLog();
  const sender = await trial.open(server).registered();
  const client = await trial.connect('single');

  const began = performance.now();
  await eventually('the carrier refuses a push beyond the rate of its key', async () => {
    const pushes = Array.from({ length: 100 }, () => sender.push({ user: client.user }, { event: 'some', data: 1 }));
    return (await Promise.all(pushes)).includes('unavailable');
  });
  await client.until('gets missed', () => client.hasMissedSince(began));
  await logsLoss(log);
}

/**
 * Connects a client in a topic with the name of its user.
 * @param {Trial} trial
 * @param {(client: Client) => Target} targetOf
 */
async function receiver(trial, targetOf) {
  const client = await trial.connect('single');
  await client.join(client.user);
  return { client, target: targetOf(client) };
}

/** @param {Trial} trial */
async function cutOffSender(trial) {
  const sender = await trial.connect('relayed');
  const log = (await trial.testbed.server('relayed')).followLog();

  trial.testbed.relay.cut();
  await eventually('the worker looks for another stream', () => trial.testbed.relay.refusals > 0);
  return { sender, log };
}

/** @param {() => string[]} log */
function logsLoss(log) {
  return eventually('the log counts the lost pushes', () => log().some((line) => /\d+ \w+ may be lost/.test(line)));
}
