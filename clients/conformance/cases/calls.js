/** Calls to the clients of a server, by a service and by another server. */
import assert from 'node:assert/strict';
import { PATIENCE_MS, becomes, eventually, later, show } from '../harness/time.js';
import { Stall } from '../harness/trial.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 * @typedef {{ outcome: string, reason?: string, reply?: unknown, error?: any }} Result
 */

/** Reasons for which a stalled machine sends no call. Such a call can be repeated. */
const TEMPORARY = ['stalled', 'unreachable', 'no_majority', 'unavailable'];

/** Timeout of a call that must end in another way. It outlasts every wait of a case. */
const TIMEOUT_MS = Math.min(2 * PATIENCE_MS, 300_000);

/** @param {Trial} trial */
export async function overlappingCalls(trial) {
  const client = await trial.connect('single');
  const calls = await Promise.all(Array.from({ length: 100 }, () => callByService(trial, client)));
  // Open calls delay no push.
  await trial.pushes.deliver(trial.service, { user: client.user }, [client]);
  for (const { frame } of calls.toReversed()) client.send({ do: 'answer', re: frame.id, data: { echo: frame.data } });
  for (const { frame, result } of calls)
    await assertResult(result, { outcome: 'reply', reply: { echo: { job: frame.event } } });
  assert.equal(client.all('call').length, 100, `100 calls arrive as ${client.all('call').length}`);
}

/** @param {Trial} trial */
export async function endsOfCalls(trial) {
  const client = await trial.connect('single');
  const cancelled = (/** @type {string} */ id) =>
    client.until(`gets cancel for ${id}`, () => client.all('cancel').some((frame) => frame.id === id));

  const failing = await callByService(trial, client);
  const error = { code: 'jammed', message: 'the door is stuck' };
  client.send({ do: 'answer', re: failing.frame.id, error });
  const result = await assertResult(failing.result, { outcome: 'error' });
  assert.deepEqual(
    { code: result.error.code, message: result.error.message },
    error,
    `the caller gets ${show(result)}`,
  );

  const caller = new AbortController();
  const abandoned = await callByService(trial, client, caller.signal);
  caller.abort();
  await cancelled(abandoned.frame.id);
  // A late answer disturbs nothing.
  client.send({ do: 'answer', re: abandoned.frame.id, data: null });

  const event = trial.name('call');
  await assertResult(
    repeated(() => request(trial, client.user, { event, timeout_ms: 300 })),
    { outcome: 'unknown', reason: 'timeout' },
  );
  await trial.pushes.deliver(trial.service, { user: client.user }, [client]);
  // On a stalled machine, the call may time out before its write.
  const expired = client.find('call', event);
  if (expired) await cancelled(expired.id);

  const interrupted = await callByService(trial, client);
  client.drop();
  await assertResult(interrupted.result, { outcome: 'unknown', reason: 'disconnected' });
}

/** @param {Trial} trial */
export async function callsOfServers(trial) {
  const [caller, client] = [await trial.connect('pool'), await trial.connect('single')];
  const [answered, failing] = [await callThrough(trial, caller, client), await callThrough(trial, caller, client)];
  client.send({ do: 'answer', re: failing.frame.id, error: { code: 'jammed', message: 'the door is stuck' } });
  await assertResult(failing.result, { outcome: 'error' });
  client.send({ do: 'answer', re: answered.frame.id, data: { accepted: true } });
  await assertResult(answered.result, { outcome: 'reply', reply: { accepted: true } });

  const [user, event] = [trial.name('user'), trial.name('call')];
  const reason = async () =>
    (await caller.command('call', { user, event, data: null, wait_ms: 0, timeout_ms: TIMEOUT_MS })).reason;
  await becomes('the reason of a call to an absent user', reason, 'offline');
  const waiting = later(repeated(() => command(caller, { user, event, wait_ms: PATIENCE_MS })));
  const latecomer = await trial.connect('single', { user });
  const { frame } = await arrival(latecomer, event, waiting);
  latecomer.send({ do: 'answer', re: frame.id, data: 'here' });
  await assertResult(waiting, { outcome: 'reply', reply: 'here' });
}

/**
 * Lets the service call a client, and waits until the client has the call.
 * @param {Trial} trial
 * @param {Client} client
 * @param {AbortSignal} [signal]
 */
export function callByService(trial, client, signal) {
  const event = trial.name('call');
  return arrival(
    client,
    event,
    repeated(() => request(trial, client.user, { event }, signal)),
  );
}

/**
 * Lets the worker of `caller` call a client, and waits until the client has the call.
 * @param {Trial} trial
 * @param {Client} caller
 * @param {Client} client
 */
export function callThrough(trial, caller, client) {
  const event = trial.name('call');
  return arrival(
    client,
    event,
    repeated(() => command(caller, { user: client.user, event, wait_ms: 0 })),
  );
}

/**
 * Makes one call by HTTP, and returns its result as the libraries do.
 * @param {Trial} trial
 * @param {string} user
 * @param {{ event: string, timeout_ms?: number }} call
 * @param {AbortSignal} [signal]
 * @returns {Promise<Result>}
 */
export async function request(trial, user, call, signal) {
  const fields = { data: { job: call.event }, timeout_ms: TIMEOUT_MS, ...call };
  const { status, body } = await trial.service.attempt('POST', `/v1/users/${user}/call`, fields, { signal });
  if (status === 0) return { outcome: 'unknown', reason: 'no_response', error: body };
  if (status === 200) return { outcome: body.error ? 'error' : 'reply', ...body };
  return { outcome: body.error?.applied === 'no' ? 'not_sent' : 'unknown', ...body };
}

/**
 * Makes one call through the library.
 * @param {Client} caller
 * @param {{ user: string, event: string, wait_ms: number }} call
 * @returns {Promise<Result>}
 */
async function command(caller, call) {
  const done = await caller.command('call', { data: { job: call.event }, timeout_ms: TIMEOUT_MS, ...call });
  return { outcome: done.outcome, reason: done.reason, reply: done.reply, error: done.error };
}

/**
 * Repeats a call while a stall keeps it from being sent.
 * @param {() => Promise<Result>} attempt
 */
function repeated(attempt) {
  let reason = '';
  const look = async () => {
    const result = await attempt();
    reason = result.reason ?? '';
    if (reason === 'gateway_lost') throw new Stall('the cluster lost the gateway of a call');
    return !(result.outcome === 'not_sent' && TEMPORARY.includes(reason)) && result;
  };
  return later(eventually(() => `a call is sent; it is refused as ${reason}`, look));
}

/**
 * @param {Client} client
 * @param {string} event
 * @param {Promise<Result>} result
 */
async function arrival(client, event, result) {
  const ended = result.then((early) =>
    assert.fail(`the call ${event} ends before ${client.name} has it: ${show(early)}`),
  );
  const frame = await Promise.race([client.until(`gets the call ${event}`, () => client.find('call', event)), ended]);
  assert.deepEqual(frame.data, { job: event }, `the call ${event} arrives with the data ${show(frame.data)}`);
  return { frame, result };
}

/**
 * @param {Promise<Result>} pending
 * @param {Result} expected the fields that matter
 */
async function assertResult(pending, expected) {
  const result = await pending;
  assert.deepEqual({ ...result, ...expected }, result, `a call ends with ${show(result)}, not with ${show(expected)}`);
  return result;
}
