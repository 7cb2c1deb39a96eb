/** Faults of the cluster, through which the session of a worker lasts. */
import assert from 'node:assert/strict';
import { Load } from '../harness/load.js';
import { eventually } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Delay above the first timeouts of a WebSocket and of an `attach`. */
const DELAY_MS = 2200;

/** @param {Trial} trial */
export async function slowCarrier(trial) {
  const { relay } = trial.testbed;
  // After a success, the library is back at its first timeouts.
  await trial.connect('tenant');
  relay.slow(DELAY_MS);
  // Only a `sync` on a new stream can register this client.
  await trial.connect('tenant');
  await trial.testbed.retire(['tenant']);
}

/** @param {Trial} trial */
export async function rollingRestart(trial) {
  const load = await Load.start(trial);
  // A socket that was served before its registration has had `missed` already.
  const began = performance.now();
  for (const { process } of trial.cluster.gateways) {
    load.step();
    await process.terminate();
    load.noteEndOfGateway();
    await trial.cluster.heal();
    await load.flows();
  }
  const trouble = await load.finish();
  const told = load.receivers.find((client) => client.hasMissedSince(began));
  assert(trouble || !told, `${told?.name} gets missed, although every push was delivered in time`);
  if (told) trial.notes.push(`missed is allowed, because ${trouble}`);
}

/** @param {Trial} trial */
export async function killedCarrier(trial) {
  const load = await Load.start(trial);
  const { process } = await carrierOfSingle(trial);
  load.step();
  await process.kill();
  load.noteEndOfGateway();
  await leave(trial, load.receivers, process.name);
  await load.finish();
}

/** @param {Trial} trial */
export async function frozenCarrier(trial) {
  const load = await Load.start(trial);
  const { process } = await carrierOfSingle(trial);
  await process.freeze();
  // The worker has to repeat these pushes elsewhere, and the old carrier sends them when it wakes.
  load.step();
  await leave(trial, load.receivers, process.name);
  await load.flows();
  await trial.cluster.heal();
  await load.finish();
}

/** @param {Trial} trial */
export async function lostMajority(trial) {
  const { service, pushes, cluster } = trial;
  const [near, far, room] = [await trial.connect('single'), await trial.connect('pool'), trial.name('room')];
  for (const client of [near, far]) await client.join(room);
  // Each gateway has to know the clients before the directory stops.
  for (const { api } of cluster.gateways) await pushes.deliver(service.at(api), { topic: room }, [near, far]);
  await Promise.all(cluster.nodes.slice(1).map(({ process }) => process.kill()));

  const server = await trial.testbed.server('single');
  const [exclusive, newcomer, topic] = [
    trial.open(server, { policy: 'newest_wins' }),
    trial.open(server),
    trial.name('room'),
  ];
  await newcomer.welcome();
  await newcomer.succeed('join', { topic });
  // By now the workers have tried other carriers in vain, and must have kept their streams.
  for (const sender of [near, far]) {
    for (const target of [{ user: near.user }, { user: far.user }, { topic: room }]) {
      const receivers = [near, far].filter(({ user }) => target.topic || user === target.user);
      await eventually(`a push of ${sender.name} to ${target.user ?? room} arrives without a majority`, async () => {
        const push = pushes.send(sender, target, receivers);
        await push.outcome;
        await Promise.all(receivers.map((client) => client.flush()));
        return receivers.every((client) => push.frameAt(client));
      });
    }
  }
  assert(!exclusive.find('welcome'), 'an exclusive socket gets welcome without a majority');

  const lostUntil = performance.now();
  await cluster.heal();
  await pushes.recover(service, newcomer, [{ user: newcomer.user }, { topic }], lostUntil);
  await exclusive.welcome();
  for (const client of [near, far]) await client.registered();
  await pushes.deliver(near, { topic: room }, [near, far]);
}

/** @param {Trial} trial */
async function carrierOfSingle(trial) {
  return trial.cluster.gateway(await trial.service.carrier(await trial.connect('single')));
}

/**
 * Waits until the gateway carries none of the sessions of these clients.
 * @param {Trial} trial
 * @param {Client[]} clients
 * @param {string} gateway
 */
async function leave({ service }, clients, gateway) {
  for (const client of clients)
    await eventually(`${client.session} has left ${gateway}`, async () => (await service.carrier(client)) !== gateway);
}
