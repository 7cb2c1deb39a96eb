/** Facts that a registry gives to monitoring: its status, its events, and the trace context. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { pushPath } from '../harness/service.js';
import { eventually, later, show } from '../harness/time.js';
import { CLOSE, assertClosed } from './control.js';
import { offlineReason } from './workers.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 * @typedef {Record<string, any> & { events: string[] }} Status
 */

/** Pushes between two looks at a blocked client. 1,024 of them exceed 32 MiB. */
const FLOOD = { pushes: 64, data: 'x'.repeat(33_000) };

/** Counters of a registry that has nothing to do. */
const IDLE = { pendingChanges: 0, queuedPushes: 0, queuedPushBytes: 0, queuedWrites: 0 };

/** Time after which a library gives up its first attempt to open a stream, less a margin. */
const ATTEMPT_MS = 900;

const CONNECTED = { state: 'connected', healthy: true };

const isPositive = (/** @type {number} */ count) => count > 0;

/** @param {Trial} trial */
export async function status(trial) {
  const { testbed, service } = trial;
  await testbed.retire(['relayed']);
  testbed.relay.cut();
  const client = trial.open(await testbed.server('relayed'));
  await client.opened();
  const waiting = { registrations: 1, pendingChanges: 1, reconnects: 0 };
  const first = await statusBecomes(client, { state: 'connecting', healthy: false, error: Boolean, ...waiting });
  assert.deepEqual(first.events, [], 'there are events before the first session');

  testbed.relay.mend();
  await client.registered();
  const attached = await statusBecomes(client, { ...CONNECTED, ...IDLE, carrier: 'gw-1', registrations: 1 });
  assert(/^s-\d+$/.test(attached.session) && !attached.error, `a connected registry has the status ${show(attached)}`);

  testbed.relay.cut();
  await assertLost(client);
  later(client.command('join', { topic: trial.name('room') }));
  later(client.command('push', { user: trial.name('nobody'), event: 'queued', data: 1 }));
  await statusBecomes(client, { pendingChanges: isPositive, queuedPushes: 1, queuedPushBytes: isPositive });

  testbed.relay.mend();
  await assertRegained(client);
  await statusBecomes(client, { ...IDLE, reconnects: isPositive, droppedWrites: 0 });

  // After a measured stall, the first attempt may have failed, which is a loss.
  await eventually('a stream is replaced without an event', async () => {
    const began = performance.now();
    const before = await assertRegained(client);
    testbed.relay.cut();
    testbed.relay.mend();
    const hasGrown = (/** @type {number} */ count) => count > before.reconnects;
    const after = await statusBecomes(client, { ...CONNECTED, ...IDLE, reconnects: hasGrown });
    if (after.events.length === before.events.length) return true;

    const tookMs = Math.round(performance.now() - began);
    assert(tookMs >= ATTEMPT_MS || trial.hasStalled, `a stream that is replaced in ${tookMs} ms counts as a lost cluster`);
    trial.notes.push(`a stall has made a loss of a replacement that took ${tookMs} ms`);
    return false;
  });
  await service.lists(client.user, [client]);
}

/** @param {Trial} trial */
export async function slowClient(trial) {
  const { service } = trial;
  const witness = await trial.connect('single');
  const client = await trial.connect('single');
  const before = await statusBecomes(witness, { queuedWrites: 0 });
  await client.succeed('block');

  const push = () => service.attempt('POST', pushPath({ user: client.user }), { data: FLOOD.data, ack: 'none' });
  const flood = () => Promise.all(Array.from({ length: FLOOD.pushes }, push));
  await eventually('the status has queued writes', async () => {
    await flood();
    return (await witness.succeed('status')).status.queuedWrites > 0;
  });

  await eventually(`${client.name} is closed`, async () => {
    await flood();
    await trial.pushes.deliver(service, { user: witness.user }, [witness]);
    return client.closure;
  });
  await assertClosed(client, [CLOSE.slow], 'slow_consumer');
  assert.equal(await offlineReason(trial, client), 'slow_consumer');

  const hasGrown = (/** @type {number} */ count) => count > before.droppedWrites;
  await statusBecomes(witness, { queuedWrites: 0, droppedWrites: hasGrown });
}

/** @param {Trial} trial */
export async function traceContext(trial) {
  const client = await trial.connect('single');
  const { user, connection, session } = client;
  const topic = trial.name('room');
  await client.join(topic);

  const routes = [
    { type: 'push', path: pushPath({ user }) },
    { type: 'push', path: pushPath({ connection }) },
    { type: 'push', path: pushPath({ topic }) },
    { type: 'push', path: pushPath({ topics: [topic] }), topics: ['none', topic] },
    { type: 'push', path: pushPath({ all: true }) },
    { type: 'message', path: pushPath({ session }) },
    { type: 'call', path: `/v1/users/${user}/call` },
  ];
  for (const route of routes) {
    const traceparent = `00-${randomBytes(16).toString('hex')}-${randomBytes(8).toString('hex')}-01`;
    /** @type {Record<string, string>[]} */
    const contexts = [{ traceparent, tracestate: 'shop=7,edge=a' }, { traceparent }, {}];

    for (const headers of contexts) {
      const frame = await eventually(`POST ${route.path} arrives`, () => frameOf(trial, client, route, headers));
      const isSame = ['traceparent', 'tracestate'].every((name) => (frame[name] || undefined) === headers[name]);
      assert(isSame, `POST ${route.path} with ${show(headers)} arrives as ${show(frame)}`);
    }
  }
}

/**
 * Sends a push or a call, and returns its frame. A stalled machine may lose it.
 * @param {Trial} trial
 * @param {Client} client
 * @param {{ type: string, path: string, topics?: string[] }} route
 * @param {Record<string, string>} headers
 */
async function frameOf(trial, client, { type, path, topics }, headers) {
  const event = trial.name('traced');
  let isAnswered = false;
  trial.service.attempt('POST', path, { event, data: 1, topics }, { headers }).then(() => (isAnswered = true));
  await eventually(`POST ${path} arrives or ends`, () => client.find(type, event) ?? isAnswered);
  await client.flush();

  const frame = client.find(type, event);
  if (frame && type === 'call') client.send({ do: 'answer', re: frame.id, data: null });
  return frame;
}

/**
 * Waits until the worker of a client reports a lost cluster.
 * @param {Client} client
 */
export function assertLost(client) {
  return statusBecomes(client, { state: 'disconnected', healthy: false, error: Boolean, events: endsWith('lost') });
}

/** @param {Client} client */
export function assertRegained(client) {
  return statusBecomes(client, { ...CONNECTED, events: endsWith('regained') });
}

/** @param {string} event */
function endsWith(event) {
  return (/** @type {string[]} */ events) => events.at(-1) === event;
}

/**
 * Waits for a status of a client's worker, and checks that its events alternate.
 * @param {Client} client
 * @param {Record<string, unknown>} expected for each field a value, or a test
 * @returns {Promise<Status>}
 */
function statusBecomes(client, expected) {
  /** @type {Status} */
  let latest;
  const holds = (/** @type {[string, unknown]} */ [name, value]) =>
    typeof value === 'function' ? value(latest[name]) : latest[name] === value;

  return eventually(
    () => `the status has ${show(expected)}; it is ${show(latest)}`,
    async () => {
      const done = await client.succeed('status');
      latest = { ...done.status, events: done.events ?? [] };

      const alternate = latest.events.every((event, index) => event === (index % 2 === 0 ? 'lost' : 'regained'));
      assert(alternate, `the events are ${show(latest.events)}`);
      return Object.entries(expected).every(holds) && latest;
    },
  );
}
