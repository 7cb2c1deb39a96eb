/** Workers that freeze, die or stop. */
import assert from 'node:assert/strict';
import { LEASE_MS, later, show } from '../harness/time.js';
import { Stall } from '../harness/trial.js';
import { callByService, request } from './calls.js';
import { CLOSE, assertClosed, assertNeverServed } from './control.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Time after which a stopping server may give up waiting for the end of its session. */
const GIVE_UP_MS = 1000;

/**
 * The frozen worker has a server of its own, because a supervisor would replace it, and a shared
 * port would hand it new sockets.
 * @param {Trial} trial
 */
export async function frozenWorker(trial) {
  await trial.warmUp('pool');

  const { service, pushes } = trial;
  const identity = { user: trial.name('user'), policy: 'newest_wins' };
  const [owner, sleeper] = [await trial.connect('single', identity), await trial.connect('single')];
  const [sender, awake] = [await trial.connect('pool'), await trial.connect('pool')];
  const [shared, own] = [trial.name('room'), trial.name('room')];
  for (const client of [sleeper, awake]) await client.join(shared);
  await sleeper.join(own);
  const { process } = await trial.testbed.server('single');
  await process.freeze(owner.pid);

  // These wait in the stream of the worker, and are out of date when it reads them.
  const outdated = [
    pushes.send(service, { connection: owner.connection }, []).outcome,
    later(request(trial, owner.user, { event: 'outdated' })),
  ];
  const broadcasts = Array.from({ length: 10 }, () => {
    pushes.send(sender, { user: sleeper.user }, [sleeper]);
    return pushes.send(sender, { topic: shared }, [sleeper, awake]);
  });
  await pushes.deliver(sender, { user: awake.user }, [awake]);
  assert((await service.connections(sleeper.user)).length > 0, 'a push waits until a frozen worker has lost its lease');
  for (const push of broadcasts) await push.settle([awake]);
  await Promise.all(outdated);

  const heir = await trial.connect('pool', identity);
  await service.lists(sleeper.user, []);
  later(owner.command('serve'));
  const thawedAt = performance.now();
  process.signal('SIGCONT', owner.pid);
  await pushes.recover(service, sleeper, [{ user: sleeper.user }, { topic: own }], thawedAt);
  await assertClosed(owner, [CLOSE.superseded]);
  assertNeverServed(owner);
  assert(!owner.find('call', 'outdated'), `${owner.name} gets a call after another socket has got its place`);
  await service.lists(identity.user, [heir]);
  await pushes.deliver(sleeper, { user: identity.user }, [heir]);
}

/** @param {Trial} trial */
export async function killedWorker(trial) {
  await trial.warmUp('single');

  const identity = { user: trial.name('user'), policy: 'newest_wins' };
  const [server, refuge] = [await trial.testbed.server('pool'), await trial.testbed.server('single')];
  const owner = await trial.connect('pool', identity);
  const survivors = (await trial.connectToEachWorker('pool')).filter(({ pid }) => pid !== owner.pid);
  const call = await callByService(trial, owner);
  const killedAt = performance.now();
  server.process.signal('SIGKILL', owner.pid);

  const reason = await offlineReason(trial, owner);
  assert.equal(reason, 'died', `the users of a killed worker go offline as ${reason}, not as died`);
  trial.notes.push(`offline after ${Math.round(performance.now() - killedAt)} ms`);
  const result = await call.result.catch((/** @type {Error} */ error) => ({
    outcome: 'unknown',
    reason: error.message,
  }));
  assert(
    result.outcome === 'unknown' && result.reason !== 'no_response',
    `a call to a killed worker ends with ${show(result)}`,
  );
  for (const client of survivors) await trial.pushes.deliver(client, { user: client.user }, [client]);

  const waitedMs = Math.round((await trial.open(refuge, identity).welcome()).at - killedAt);
  assert(waitedMs >= LEASE_MS / 2, `the place of a killed worker is given away after ${waitedMs} ms, within its lease`);
  await trial.audit();
  await trial.testbed.retire(['pool']);
}

/** @param {Trial} trial */
export async function shutdown(trial) {
  const client = await trial.connect('single', { policy: 'oldest_wins' });
  const began = performance.now();
  await (await trial.testbed.server('single')).process.terminate();
  const tookMs = Math.round(performance.now() - began);
  await trial.testbed.retire(['single']);
  const reason = await offlineReason(trial, client);
  if (reason === 'died' && tookMs >= GIVE_UP_MS)
    throw new Stall(`the server gave up ending its session after ${tookMs} ms`);
  assert(
    reason !== 'died' && reason !== 'expired',
    `a server that stops leaves its session open, which ends as ${reason}`,
  );
}

/**
 * Waits until a user is offline. The reason shows the cause, whatever time that took: `died` is
 * the end of the stream, and `expired` the end of the lease.
 * @param {Trial} trial
 * @param {Client} client
 */
export async function offlineReason({ service }, client) {
  await service.lists(client.user, []);
  const events = await service.history(client.user);
  const { reason } = events.find(({ type }) => type === 'connection.closed') ?? {};
  assert(
    events.some(({ type }) => type === 'user.offline'),
    `the history of ${client.user} is ${show(events)}`,
  );
  return reason;
}
