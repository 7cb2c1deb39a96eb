/** Gateways that hang behind a balancer, whose one address hides them from the library. */
import assert from 'node:assert/strict';
import { eventually } from '../harness/time.js';

/** @import { Trial } from '../harness/trial.js' */

/** Connections in a row that meet the hanging gateway. Three doubling timeouts outlast the lease. */
const UNLUCKY_PICKS = 8;

/** Limits while all gateways hang: connections in each second of the lease, and open ones. */
const EAGER = { rateMax: 5, openMax: 10 };

/** Connections after the lease, and the least time that they take. */
const CALM = { count: 4, msMin: 1500 };

/** @param {Trial} trial */
export async function hangingGateways(trial) {
  const { service, pushes, testbed } = trial;
  const { relay } = testbed;
  await testbed.retire(['balanced', 'relayed', 'tenant']);
  const server = await testbed.startWith({ SWITCHBOARD_APIS: relay.url, LEASE_MS: '10000' });
  trial.defer(() => server.process.kill());
  const client = await trial.open(server).registered();

  relay.hang(UNLUCKY_PICKS);
  // Only a `sync` on a new stream can register this client.
  await trial.open(server).registered();
  const ids = (await service.connections(client.user)).map(({ id }) => id);
  assert.deepEqual(ids, [client.connection], `${UNLUCKY_PICKS} connections that hang have cost the session`);
  await pushes.deliver(service, { user: client.user }, [client]);
  await eventually('the worker closes the connections that hang', () => relay.hanging.size === 0);

  relay.hang(Infinity);
  await assertNoStorm(trial, client.user);

  const offlineAt = performance.now();
  relay.mend();
  await pushes.recover(service, client, [{ user: client.user }], offlineAt);
}

/**
 * Counts the connections of a worker, up to the end of its session and after it.
 * @param {Trial} trial
 * @param {string} user at that worker
 */
async function assertNoStorm({ service, testbed: { relay } }, user) {
  const began = performance.now();
  const before = relay.connections;
  await eventually('the session ends', async () => {
    assert(relay.hanging.size <= EAGER.openMax, `the worker has ${relay.hanging.size} open handshakes`);
    return (await service.connections(user)).length === 0;
  });

  const endedAt = performance.now();
  const atEnd = relay.connections;
  const rate = ((atEnd - before) * 1000) / (endedAt - began);
  assert(rate <= EAGER.rateMax, `the worker opens ${rate.toFixed(1)} connections each second`);

  await eventually('the worker keeps trying', () => relay.connections >= atEnd + CALM.count);
  const tookMs = Math.round(performance.now() - endedAt);
  assert(tookMs >= CALM.msMin, `without a session, the worker opens ${CALM.count} connections within ${tookMs} ms`);
}
