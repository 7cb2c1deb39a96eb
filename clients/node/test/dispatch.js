/** Deliveries to the sockets of a session, at limits that a cluster would apply first. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Dispatcher } from '../src/registry/dispatch.js';
import { Health } from '../src/registry/health.js';
import { Log } from '../src/registry/log.js';
import { OpenCalls } from '../src/registry/open-calls.js';
import { RecentWrites, WRITTEN } from '../src/registry/recent-writes.js';
import { Entry } from '../src/registry/registration.js';
import { Session } from '../src/registry/session.js';
import { range } from './testbed.js';

/** @import { Client } from '../src/registry/deliveries.js' */

/** Maximum open calls of one socket, and of all sockets in these tests. */
const PER_SOCKET_MAX = 512;
const CALLS_MAX = PER_SOCKET_MAX + 2;

const RENEWAL = { serve_ms: 600_000, renew_every_ms: 20_000, granted: [], requests: [], draining: false, revision: 1 };

/** Session without a cluster, in which every registration is granted. */
class Server {
  /** Reasons with which the signals of calls have aborted. @type {unknown[]} */
  aborts = [];
  /** Number of the calls that clients have got. */
  calls = 0;
  #dispatcher;
  #serial = 0;

  /** @param {import('node:test').TestContext} t */
  constructor(t) {
    const log = new Log(() => {});
    const calls = new OpenCalls(CALLS_MAX, log.error);
    this.session = new Session(calls, log, new Health(log, {}), undefined);
    this.#dispatcher = new Dispatcher(this.session, calls, log, undefined);
    t.after(() => this.session.close());
    this.#sync();
  }

  /**
   * Registers an exclusive user. Its client answers every call except `hang`.
   * @param {Partial<Client>} [methods]
   */
  connect(methods) {
    /** @type {Client['answerCall']} */
    const answerCall = async ({ event }, signal) => {
      this.calls++;
      if (event === 'hang') await once(signal, 'abort').then(() => this.aborts.push(signal.reason));
    };
    const client = { push: () => true, close() {}, missed() {}, answerCall, ...methods };

    const serial = ++this.#serial;
    const entry = new Entry(serial, `user-${serial}`, client, { policy: 'oldest_wins' });
    this.session.add(entry);
    this.#sync();
    return entry;
  }

  /**
   * @param {object} body
   * @returns {Promise<any>}
   */
  async deliver(body) {
    return this.#dispatcher.deliver({ id: 'm-1', data: 1, ...body });
  }

  /**
   * Status of a call.
   * @param {Entry} entry
   * @param {string} event
   */
  async call({ connection }, event, timeoutMs = 300_000) {
    const { call } = await this.deliver({ kind: 'call', connection, event, timeout_ms: timeoutMs });
    return call.status;
  }

  #sync() {
    const batch = this.session.batch();
    const results = batch.ops.map(() => ({ granted: 1 }));
    this.session.renew({ ...RENEWAL, session: 's-1', results }, performance.now(), batch);
  }
}

test('a broadcast counts each client that has not acknowledged it in time as failed', async (t) => {
  const server = new Server(t);
  server.connect();
  server.connect({ ask: async () => 'read' });
  server.connect({ ask: () => new Promise(() => {}) });

  const counts = await server.deliver({ kind: 'all', ack: 'client', timeout_ms: 50 });

  assert.deepEqual(counts, { delivered: 2, acked: 1, failed: 1, excepted: 0 });
});

test('a client that works through a burst stays open until it stops', async (t) => {
  const server = new Server(t);
  /** @type {((isWritten: boolean) => void)[]} */
  const writes = [];
  const close = t.mock.fn();
  const { connection } = server.connect({ push: () => new Promise((resolve) => writes.push(resolve)), close });

  let now = performance.now();
  t.mock.method(performance, 'now', () => now);
  const deliver = () => server.deliver({ kind: 'connections', connections: [connection] });
  const [first] = Array.from({ length: 1100 }, deliver);

  now += 2000;
  writes[0]?.(true);
  await first;
  deliver();
  assert.equal(close.mock.callCount(), 0);

  now += 2000;
  await deliver();
  assert.deepEqual(close.mock.calls[0]?.arguments, [4130, 'slow_consumer']);
});

test('a reply that is too deep for JSON.stringify fails no other receipt of its push', async (t) => {
  const server = new Server(t);
  const deep = JSON.parse(`${'['.repeat(30_000)}${']'.repeat(30_000)}`);
  // Some runtimes write any depth, but none writes a bigint.
  const odd = server.connect({ ask: async () => [deep, 1n] }).connection;
  const plain = server.connect({ ask: async () => 1 }).connection;

  const { results } = await server.deliver({ kind: 'connections', connections: [odd, plain], ack: 'client' });

  assert.deepEqual(results, [
    { connection: odd, status: 'acked', reply_error: 'invalid' },
    { connection: plain, status: 'acked', reply: 1 },
  ]);
});

test('the last 65,536 writes are remembered, and at most twice as many', async (t) => {
  const server = new Server(t);
  let writes = 0;
  server.connect({ push: () => ++writes > 0 });
  const deliver = (/** @type {number} */ n, data = 1) => server.deliver({ kind: 'all', keyed: true, id: `m-${n}`, data });

  for (const n of range(200_000)) {
    void deliver(n);
    if (n % 97 === 0) void deliver(Math.max(0, n - 65_535));
  }
  assert.deepEqual(await deliver(199_999, 2), { delivered: 0, acked: 0, failed: 1, excepted: 0 });
  assert.equal(writes, 200_000);

  await deliver(200_000 - 131_073);
  assert.equal(writes, 200_001);
});

test('a broadcast beyond that number is remembered whole, with its outcomes', () => {
  const recent = new RecentWrites();
  let writes = 0;
  const write = (/** @type {number} */ serial) => (writes++, serial % 1000 ? WRITTEN : { status: /** @type {const} */ ('gone') });
  const broadcast = () => range(200_000).map((serial) => recent.once('m-k-all', 7, serial, () => write(serial)));
  const first = broadcast();
  for (const n of range(65_000)) void recent.once(`m-k-${n}`, 7, 1, () => write(1));
  assert.deepEqual(broadcast(), first);
  assert.equal(writes, 265_000);
});

test('a call ends at its timeout', async (t) => {
  const server = new Server(t);

  assert.equal(await server.call(server.connect(), 'hang', 50), 'timeout');

  assert.deepEqual(server.aborts, ['timeout']);
});

test('calls fill one socket and then the server, and an unregistration makes room', async (t) => {
  const server = new Server(t);
  const one = server.connect();
  const two = server.connect();

  const atOne = range(PER_SOCKET_MAX).map(() => server.call(one, 'hang'));
  assert.equal(await server.call(one, 'echo'), 'busy');
  const atTwo = range(CALLS_MAX - PER_SOCKET_MAX).map(() => server.call(two, 'hang'));
  assert.equal(await server.call(two, 'echo'), 'busy');
  assert.equal(server.calls, CALLS_MAX);

  server.session.remove(one);
  assert.deepEqual(new Set(await Promise.all(atOne)), new Set(['disconnected']));
  assert.equal(server.aborts.length, PER_SOCKET_MAX);
  assert.equal(await server.call(one, 'echo'), 'gone');
  assert.equal(await server.call(two, 'echo'), 'answered');

  server.session.close();
  assert.deepEqual(await Promise.all(atTwo), ['disconnected', 'disconnected']);
});

test('an exclusive user gets no call after the lease, because another server may have it', async (t) => {
  const server = new Server(t);
  const entry = server.connect();
  assert.equal(await server.call(entry, 'echo'), 'answered');

  const afterLease = performance.now() + RENEWAL.serve_ms;
  t.mock.method(performance, 'now', () => afterLease);

  assert.deepEqual([await server.call(entry, 'echo'), server.calls], ['fenced', 1]);
});
