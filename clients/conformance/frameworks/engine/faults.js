/** Faults that every adapter must survive. */
import assert from 'node:assert/strict';
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { LEASE_MS, eventually } from '../../harness/time.js';
import { StallMeter } from './stall-meter.js';
import { Traffic, connect } from './traffic.js';

/**
 * @import { Server } from '../../harness/server.js'
 * @import { Fleet } from './fleet.js'
 */

/** @type {Record<string, import('./framework.js').Check>} */
export const FAULTS = {
  'killed-server': killedServer,
  'killed-carrier': killedCarrier,
  'restarted-balancer': restartedBalancer,
  'lost-balancer': lostBalancer,
  'short-block': shortBlock,
  'blocked-loop': blockedLoop,
  'rolling-upgrade': rollingUpgrade,
  'lost-majority': lostMajority,
};

/** Time for which a load balancer is away when it restarts. */
const RESTART_MS = 1000;

/** Block after which the carrier takes a server for stalled, while its lease holds. */
const SHORT_MS = Math.max(500, LEASE_MS / 20) + 700;

/** Time in which the cluster repeats a notice of missed pushes. */
const NOTICE_MS = 1500;

/** Length of a fault that outlasts the lease. */
const LONG_MS = 1.5 * LEASE_MS;

/** @param {Fleet} fleet */
async function killedServer(fleet) {
  const traffic = await Traffic.start(fleet);
  const [, victim] = fleet.servers;
  await traffic.listed();
  traffic.step();
  await victim.process.kill();
  await traffic.flows(victim);
  await traffic.listed();
  await traffic.finish('receiver');
  await fleet.heal();
  await (await Traffic.start(fleet)).finish('receiver');
}

/** @param {Fleet} fleet */
async function killedCarrier(fleet) {
  const traffic = await Traffic.start(fleet);
  const connections = await traffic.listed();
  for (const server of fleet.servers) {
    const carrier = await carrierOf(fleet, server);
    const { process } = fleet.cluster.gateway(await carrier());
    traffic.step();
    await process.kill();
    await eventually(`${server.process.name} has left ${process.name}`, async () => (await carrier()) !== process.name);
    await traffic.flows();
    await fleet.cluster.heal();
  }
  await traffic.finish('either side');
  assert.deepEqual(await traffic.listed(), connections, 'the users have not kept their connections');
}

/** @param {Fleet} fleet */
async function restartedBalancer(fleet) {
  const traffic = await startBehindBalancer(fleet);
  const connections = await traffic.listed();

  fleet.relay.cut();
  traffic.step();
  await sleep(RESTART_MS);
  fleet.relay.mend();

  await traffic.finish('nowhere');
  assert.deepEqual(await traffic.listed(), connections, 'the users have not kept their connections');
}

/** @param {Fleet} fleet */
async function lostBalancer(fleet) {
  const traffic = await startBehindBalancer(fleet);
  await traffic.listed();

  fleet.relay.cut();
  traffic.step();
  for (const { user } of traffic.members)
    await eventually(`${user} is offline`, async () => (await fleet.service.connections(user)).length === 0);
  fleet.relay.mend();

  await traffic.listed();
  await traffic.finish('receiver');
}

/**
 * Replaces the servers by ones that reach the cluster through the relay.
 * @param {Fleet} fleet
 */
async function startBehindBalancer(fleet) {
  for (const index of /** @type {const} */ ([0, 1, 2])) await fleet.replace(index, { SWITCHBOARD_APIS: fleet.relay.url });
  return Traffic.start(fleet);
}

/**
 * Messages that are only late cause no notice. A stall of the machine can turn a block into a real
 * failure, so a block with a measured stall is repeated.
 * @param {Fleet} fleet
 */
async function shortBlock(fleet) {
  const traffic = await Traffic.start(fleet);
  const [, server] = fleet.servers;
  const notices = () => traffic.members.reduce((sum, { peer }) => sum + peer.missed, 0);

  // A repeated join is a round trip to its server. The lanes pause too long to measure that.
  const room = fleet.name('probe');
  const probes = await Promise.all(fleet.servers.map((one) => connect(fleet, one)));
  const askServers = () => Promise.all(probes.map(({ peer }) => peer.join(room)));
  await askServers();

  const meter = new StallMeter(fleet);
  const flow = () => Promise.all([traffic.flows(), flowFor(NOTICE_MS, () => meter.probe(askServers))]);
  const block = async () => {
    await server.process.freeze();
    traffic.step();
    await sleep(SHORT_MS);
    server.process.signal('SIGCONT');
  };

  await traffic.listed();
  await eventually('a short block causes no notice', async () => {
    meter.reset();
    // The notices of earlier stalls arrive meanwhile.
    await flow();
    const before = notices();

    await meter.time(block, SHORT_MS);
    await flow();
    if (notices() === before) return true;

    assert(meter.hasStalled, `a block of ${SHORT_MS} ms causes ${notices() - before} notices, and nothing else has stalled`);
    return false;
  });
  await traffic.finish('receiver');
}

/** @param {Fleet} fleet */
async function blockedLoop(fleet) {
  const traffic = await Traffic.start(fleet);
  const { peer, server } = await connect(fleet, fleet.servers[1]);
  for (const lengthMs of [0, LONG_MS]) {
    const file = join(fleet.folder, fleet.name('block'));
    peer.block(file);
    await eventually(`${server.process.name} blocks its loop`, () => existsSync(file));
    await flowFor(lengthMs, () => traffic.flows(server));
    rmSync(file);
    await traffic.flows();
    await traffic.listed();
  }
  await traffic.finish('receiver');
}

/** @param {Fleet} fleet */
async function rollingUpgrade(fleet) {
  const traffic = await Traffic.start(fleet);
  const connections = await traffic.listed();
  for (const { process } of fleet.cluster.members) {
    traffic.step();
    await process.terminate();
    await traffic.flows();
    await fleet.cluster.heal();
  }
  await traffic.finish('either side');
  assert.deepEqual(await traffic.listed(), connections, 'the users have not kept their connections');
}

/** @param {Fleet} fleet */
async function lostMajority(fleet) {
  const earlier = await Traffic.start(fleet);
  await earlier.listed();
  earlier.step();
  await Promise.all(fleet.cluster.nodes.slice(1).map(({ process }) => process.kill()));
  // The directory can't learn of these sockets and their rooms.
  const newer = await Traffic.start(fleet);
  await flowFor(LONG_MS, () => Promise.all([earlier.flows(), newer.flows()]));
  // The `missed` that new sockets get at their registration would excuse every loss before it.
  await newer.audit('either side');
  await fleet.cluster.heal();
  for (const traffic of [earlier, newer]) await traffic.listed();
  for (const traffic of [earlier, newer]) await traffic.finish('either side');
}

/**
 * Checks the traffic again and again, for the length of a fault.
 * @param {number} lengthMs
 * @param {() => Promise<unknown>} flows
 */
async function flowFor(lengthMs, flows) {
  const end = performance.now() + lengthMs;
  do await flows();
  while (performance.now() < end);
}

/**
 * Returns a function that names the gateway which carries the session of a server.
 * @param {Fleet} fleet
 * @param {Server} server
 */
async function carrierOf(fleet, server) {
  const { user } = await connect(fleet, server);
  const { epoch } = await eventually(`${user} is registered`, async () => (await fleet.service.connections(user))[0]);
  return () => fleet.service.carrier({ name: server.process.name, session: `s-${epoch}` });
}
