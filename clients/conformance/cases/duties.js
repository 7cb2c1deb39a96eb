/** Duties of a server in production, which its library can't take over. */
import assert from 'node:assert/strict';
import { eventually } from '../harness/time.js';
import { CLOSE } from './control.js';

/** @import { Example, Visitor } from '../harness/example.js' */

const SHORT_MS = '300';

/** Pause between the pings of a client, and the delay on its socket that shows a stall. */
const PROBE = { pauseMs: 20, stallMs: Number(SHORT_MS) / 3 };

/** Messages that exceed the buffers of a socket, and stay below the write queue of a library. */
const FILL = { data: 'x'.repeat(60_000), count: 300 };

/**
 * Message of 1 MB, and the numbers of them that exceed the buffers of a socket, and those together
 * with the write queue of a library.
 */
const FLOOD = { data: 'x'.repeat(1_000_000), beyondSocket: 20, beyondQueue: 56 };

/** Small pushes behind a full socket, none of which may count as written. */
const LATE = { count: 3, push: { event: 'late', data: 1, timeout_ms: 300 } };

/** Close code of a server that goes down. */
const GOING_AWAY = 1001;

export const DUTIES = new Map([
  ['ping', ping],
  ['write', write],
  ['backlog', backlog],
  ['drain', drain],
  ['sigterm', sigterm],
]);

/** @param {Example} example */
async function ping(example) {
  await example.run({ PING_MS: SHORT_MS });

  // After a measured stall, a pong may have come too late, and another client takes over.
  const visitor = await eventually('a client that answers outlives 3 pings', async () => {
    let delays = { longestMs: 0 };
    const candidate = await example.connect((opening) => (delays = measureDelays(opening)));
    await eventually('a client gets 4 pings', () => candidate.pings >= 4 || candidate.closeCode);
    if (candidate.closeCode === undefined) return candidate;

    const mayBeStall = candidate.pings === 0 || delays.longestMs >= PROBE.stallMs;
    assert(mayBeStall, `a client that answers at once is closed with ${candidate.closeCode} after ${candidate.pings} pings`);
    return false;
  });

  visitor.socket.pause();
  await assertDropped(example, visitor, 'without pongs');
}

/** @param {Example} example */
async function write(example) {
  await example.run({ WRITE_MS: SHORT_MS });
  const visitor = await example.connect();
  visitor.socket.pause();

  if (example.isOcpp) requestLongAnswers(visitor, FILL.data, FILL.count);
  else await pushUntilOffline(example, visitor, { data: FILL.data }, FILL.count);
  await assertDropped(example, visitor, 'with a stuck write');
}

/** @param {Example} example */
async function backlog(example) {
  await example.runSteadily();
  const visitor = await example.connect();
  visitor.socket.pause();

  if (example.isOcpp) {
    requestLongAnswers(visitor, FLOOD.data, FLOOD.beyondQueue);
  } else {
    const flood = { data: FLOOD.data, ack: 'none' };
    await pushUntilOffline(example, visitor, flood, FLOOD.beyondSocket);

    const late = Array.from({ length: LATE.count }, () => example.service.push({ user: visitor.user }, LATE.push));
    assert(!(await Promise.all(late)).includes('delivered'), 'a push counts as written while it waits in memory');

    await pushUntilOffline(example, visitor, flood, FLOOD.beyondQueue - FLOOD.beyondSocket);
  }
  await assertDropped(example, visitor, `for whom ${FLOOD.beyondQueue} MB wait`);
}

/** @param {Example} example */
async function drain(example) {
  await example.runSteadily();
  const visitor = await example.connect();
  const path = `/v1/gateways/${encodeURIComponent(visitor.gateway)}/drain`;

  await example.service.request('POST', path, {});
  const code = await visitor.closed('at a drain');
  assert.equal(code, CLOSE.restart, `a drain closes a socket with ${code}`);
  await example.service.lists(visitor.user, []);
  await example.open().closed('that is opened during a drain');

  await example.service.request('DELETE', path, undefined, 404);
  await example.connect();
}

/** @param {Example} example */
async function sigterm(example) {
  const carrier = await example.runSteadily();
  const visitor = await example.connect();

  await example.process.terminate();
  const code = await visitor.closed('at SIGTERM');
  assert([GOING_AWAY, CLOSE.restart].includes(code), `SIGTERM closes a socket with ${code}`);

  await eventually('the server ends its session', () => carrier.hasSeenEnd);
}

/**
 * Measures how late the server's pings are, and its answers to pings of the client. Those pings
 * share the way of the client's pongs, so they meet each stall of either side.
 * @param {Visitor} visitor
 */
function measureDelays({ socket }) {
  const delays = { longestMs: 0 };
  const note = (/** @type {number} */ ms) => (delays.longestMs = Math.max(delays.longestMs, ms));

  let answeredAt = performance.now();
  const onAnswer = () => {
    note(performance.now() - answeredAt);
    answeredAt = performance.now();
    setTimeout(() => socket.ping(), PROBE.pauseMs);
  };
  socket.on('open', onAnswer).on('pong', onAnswer).on('close', onAnswer);

  /** @type {number[]} */
  const ticks = [];
  const onTick = () => {
    const previous = ticks.at(-1);
    ticks.push(performance.now());
    if (previous === undefined) return;

    // The delay of the first ping shows only in a short interval after it.
    const excessMs = performance.now() - previous - Number(SHORT_MS);
    note(ticks.length === 2 ? Math.abs(excessMs) : excessMs);
  };
  socket.on('ping', onTick).on('close', onTick);
  return delays;
}

/**
 * OCPP has no pushes, but each answer repeats the ID of its request.
 * @param {Visitor} charger
 * @param {string} padding of each ID
 * @param {number} total
 */
function requestLongAnswers(charger, padding, total) {
  for (let count = 0; count < total; count++) {
    charger.socket.send(JSON.stringify([2, `${count}${padding}`, 'Heartbeat', {}]));
  }
}

/**
 * @param {Example} example
 * @param {Visitor} visitor
 * @param {{ data: string, ack?: string }} push
 * @param {number} total
 */
async function pushUntilOffline({ service }, { user }, push, total) {
  for (let count = 0; count < total; count++) {
    const outcome = await eventually('a stuck write ends, or its user goes offline', async () => {
      const latest = await service.push({ user }, { event: 'fill', ...push });
      return ['delivered', 'accepted', 'offline'].includes(latest) && latest;
    });
    if (outcome === 'offline') return;
  }
}

/**
 * Checks that the server gives up a client that reads nothing, not even a close frame.
 * @param {Example} example
 * @param {Visitor} visitor
 * @param {string} occasion
 */
async function assertDropped(example, visitor, occasion) {
  const isOffline = async () => (await example.service.connections(visitor.user)).length === 0;
  await eventually(`a user ${occasion} goes offline`, isOffline);

  visitor.socket.resume();
  await visitor.closed(occasion);
  example.process.assertRuns();
}
