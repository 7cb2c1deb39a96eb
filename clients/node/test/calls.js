/** Calls to clients in the event loop of Node. `API` is a cluster's URL. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { test } from 'node:test';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { Worker, isMainThread, parentPort } from 'node:worker_threads';
import { Service, SwitchboardError } from 'switchboard-service';

const api = new URL(process.env.API ?? '');
const patienceMs = Number(process.env.PATIENCE) * 1000;
const times = { deadlineMs: patienceMs, attemptMs: patienceMs };

/** @param {Service} service */
async function reasonsOfCalls(service) {
  const results = await Promise.all([1, 2, 3].map(() => service.call('nobody', 'e')));
  return [...new Set(results.map((result) => 'reason' in result && result.reason))];
}

/** Proxy in a thread of its own. A message makes it close all connections, and set a flag. */
function serveProxy() {
  /** @type {import('node:net').Socket[]} */
  const sockets = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.pipe(connect(Number(api.port), api.hostname)).pipe(socket);
  });
  server.listen(0, '127.0.0.1', () => parentPort?.postMessage(server.address()));
  parentPort?.on('message', async (/** @type {Int32Array} */ flag) => {
    await Promise.all(sockets.splice(0).map((socket) => once(socket.destroy(), 'close')));
    Atomics.store(flag, 0, 1);
    Atomics.notify(flag, 0);
  });
}

function runTests() {
  test('a call avoids idle connections that were closed while the loop was busy', async (t) => {
    const proxy = new Worker(new URL(import.meta.url));
    const [{ port }] = await once(proxy, 'message');
    const service = new Service({ apis: `http://127.0.0.1:${port}`, ...times });
    t.after(() => (service.close(), proxy.terminate()));
    for (const reachPhase of [() => sleep(1), () => setImmediate(), () => service.call('nobody', 'e')]) {
      assert.deepEqual(await reasonsOfCalls(service), ['offline']);
      await reachPhase();
      const flag = new Int32Array(new SharedArrayBuffer(4));
      proxy.postMessage(flag);
      assert.notEqual(Atomics.wait(flag, 0, 0, patienceMs), 'timed-out');
      assert.deepEqual(await reasonsOfCalls(service), ['offline']);
    }
  });

  test('each request starts in the context of its call', async (t) => {
    const [service, context] = [new Service({ apis: api.origin, ...times }), new AsyncLocalStorage()];
    t.after(() => service.close());
    /** @type {unknown[]} */
    const seen = [];
    subscribe('http.client.request.start', () => seen.push(context.getStore()));
    await Promise.all(['a', 'b', 'c'].map((trace) => context.run(trace, () => service.call('nobody', 'e'))));
    assert.deepEqual(seen.sort(), ['a', 'b', 'c']);
  });

  test('the reason of a signal is thrown, whatever it is', async (t) => {
    const [service, caller] = [new Service({ apis: api.origin, ...times }), new AbortController()];
    t.after(() => service.close());
    const called = service.call('nobody', 'e', 1, { waitMs: 300_000, signal: caller.signal });
    await service.call('nobody', 'e');
    const reason = new SwitchboardError('unavailable', 'failure of another request');
    caller.abort(reason);
    await assert.rejects(called, (error) => error === reason);
  });
}

if (isMainThread) runTests();
else serveProxy();
