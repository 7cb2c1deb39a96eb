/** A server as its operator sees it: its description, the reasons of ends, and drained carriers. */
import assert from 'node:assert/strict';
import { becomes, eventually, show } from '../harness/time.js';
import { offlineReason } from './workers.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Name with the characters of a form and of a header, and too long for a proxy. */
const AWKWARD = { start: 'a&pid=1 +%2 "b"', rest: `\r\n${'語'.repeat(9000)}` };

/** Refused attempts of a move, and a time that they take only with pauses of more than 0.4 s. */
const MOVE = { attempts: 8, msMin: 2600 };

/** @param {Trial} trial */
export async function description(trial) {
  const applications = new Set();
  for (const client of await trial.connectToEachWorker('pool')) {
    const server = await listed(trial, client);
    const isComplete = server.application && server.host && /^\d+\.\d+/.test(server.version);
    assert(isComplete, `the description of ${client.session} is ${show(server)}`);
    assert.equal(`${server.pid}`, `${(await client.welcome()).pid}`, 'the description has another process ID');
    applications.add(server.application);
  }
  assert.equal(applications.size, 1, `the workers of one server are ${show([...applications])}`);

  const named = await trial.testbed.startWith({ OTEL_SERVICE_NAME: AWKWARD.start + AWKWARD.rest });
  try {
    const { application } = await listed(trial, await trial.open(named).registered());
    assert(application.startsWith(AWKWARD.start), `OTEL_SERVICE_NAME arrives as ${show(application)}`);
  } finally {
    await named.process.terminate();
  }
}

/** @param {Trial} trial */
export async function reasons(trial) {
  const { service } = trial;
  const leaving = await trial.connect('single');
  leaving.drop();
  assert.equal(await offlineReason(trial, leaving), 'closed');

  // A service can choose the code of a slow client, too.
  const kicked = await trial.connect('single');
  await service.request('POST', `/v1/users/${kicked.user}/disconnect`, { code: 4130 });
  assert.equal(await offlineReason(trial, kicked), 'kicked');

  const replaced = await trial.connect('single', { policy: 'newest_wins' });
  await trial.connect('single', { user: replaced.user, policy: 'newest_wins' });
  const firstEnd = async () => (await service.history(replaced.user)).find(({ type }) => type === 'connection.closed');
  await becomes('the reason of a replaced socket', async () => (await firstEnd())?.reason, 'superseded');

  const drained = await trial.connect('single');
  await setDrain(trial, drained.gateway, true);
  assert.equal(await offlineReason(trial, drained), 'drained');
  await setDrain(trial, drained.gateway, false);
  await eventually('the server takes sockets again', () => trial.connect('single').catch(() => false));
}

/** @param {Trial} trial */
export async function drainedCarriers(trial) {
  const { service, cluster, pushes } = trial;
  const { relay } = trial.testbed;
  await trial.testbed.retire(['balanced', 'relayed', 'tenant']);
  const client = await trial.connect('relayed');
  const former = await service.carrier(client);
  const next = former === 'gw-1' ? 'gw-2' : 'gw-1';

  try {
    const began = performance.now();
    const before = relay.connections;
    await setDrain(trial, former, true);
    await eventually('the worker looks for another carrier', () => relay.connections >= before + MOVE.attempts);
    const tookMs = Math.round(performance.now() - began);
    assert(tookMs >= MOVE.msMin, `the worker makes ${MOVE.attempts} attempts within ${tookMs} ms`);

    const newcomer = await trial.connect('relayed');
    await pushes.deliver(client, { user: newcomer.user }, [newcomer]);
    assert.equal(await service.carrier(client), former);

    relay.lead(cluster.gateway(next).api);
    await becomes(`the carrier of ${client.session}`, () => service.carrier(client), next);
    await pushes.deliver(newcomer, { user: client.user }, [client]);
  } finally {
    relay.lead(cluster.gateway(former).api);
    await setDrain(trial, former, false);
    await trial.testbed.retire(['relayed']);
  }
}

/**
 * @param {Trial} trial
 * @param {string} name of a gateway or a server
 * @param {boolean} isDrained
 */
function setDrain({ service }, name, isDrained) {
  const path = `/v1/gateways/${encodeURIComponent(name)}/drain`;
  return isDrained ? service.request('POST', path, {}) : service.request('DELETE', path, undefined, 404);
}

/**
 * Waits until the list of servers describes the worker of a client.
 * @param {Trial} trial
 * @param {Client} client
 */
function listed({ service }, client) {
  return eventually(`the list of servers has the library of ${client.session}`, async () => {
    /** @type {any[]} */
    const servers = (await service.get('/v1/servers')).servers;
    return servers.find(({ epoch, library }) => `s-${epoch}` === client.session && library);
  });
}
