/** Handlers of calls with real gateways, over both transports. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';

import { HandlerError, Switchboard, type SwitchboardError, type Transport } from 'switchboard-client';
import { WebSocket } from 'ws';

import { call, type CallResult, callUser, cluster, mint, until } from './service.js';

/** Limits of a gateway with its default settings. */
const ANSWER_BYTES_MAX = 65_536;
const OPEN_CALLS_MAX = 512;

const WAIT_MS = Math.min(cluster.patienceMs, 300_000);

let users = 0;

/** Connects a new user. It answers `echo` at once, and `hold` when the test finishes the call. */
async function connect(context: TestContext, transport: Transport) {
  const user = `callee-${String(++users)}`;
  const client = new Switchboard(cluster.urls, { WebSocket, transports: [transport], token: mint(user), timeout: cluster.patienceMs });
  context.after(() => { client.disconnect(); });
  const held: { signal: AbortSignal; finish: () => void }[] = [];
  const [gateways, troubles]: [string[], string[]] = [[], []];
  client.on('connected', ({ gateway }) => gateways.push(gateway)).connect();
  await client.ready();
  client.on('error', ({ code }) => troubles.push(code)).on('connecting', ({ reason }) => troubles.push(reason));
  client.handle('echo', (data) => data);
  client.handle('hold', (data, { signal }) => new Promise((resolve) => held.push({ signal, finish: () => { resolve(data); } })));
  const ask = (event: string, data?: unknown, fields: object = {}, signal?: AbortSignal) => callUser(user, event, { data, ...fields }, signal);
  const reasons = () => held.map(({ signal }) => (signal.reason as SwitchboardError | undefined)?.code);
  return { client, ask, held, reasons, gateways, troubles };
}

/** Drains a gateway while `work` runs, and waits until it accepts clients again. */
async function drain(gateway: string, work: () => Promise<void>): Promise<void> {
  await call(`gateways/${gateway}/drain`, { jitter_ms: 50, deadline_ms: 60_000 });
  await work().finally(() => call(`gateways/${gateway}/drain`, undefined, 'DELETE'));
  const isReady = async (url: string) => (await fetch(new URL('/readyz', url.replace('ws', 'http')))).ok;
  await until(() => Promise.all(cluster.urls.map(isReady)), [true, true]);
}

/** Reply of a call, or the word for its failure. */
const gist = ({ reply, reason, error }: CallResult) => reason ?? error?.code ?? reply;

for (const transport of ['websocket', 'sse'] satisfies Transport[]) {
  test(`answers overtake each other, over ${transport}`, async (context) => {
    const { ask, held } = await connect(context, transport);
    const first = ask('hold', 1);
    await until(() => held.length, 1);
    const second = ask('hold', 2);
    await until(() => held.length, 2);
    assert.deepEqual(gist(await ask('echo', { text: 'grüße' })), { text: 'grüße' });
    held[1]?.finish();
    assert.equal(gist(await second), 2);
    held[0]?.finish();
    assert.equal(gist(await first), 1);
  });

  test(`a failed handler ends only its call, over ${transport}`, async (context) => {
    const { client, ask, troubles } = await connect(context, transport);
    client.handle('refuse', () => { throw new HandlerError('busy', 'later', [1]); });
    client.handle('crash', () => Promise.reject(new Error('broken')));
    client.handle('bigint', () => 1n);
    client.handle('fill', (bytes: number, { id }) => {
      const frame = JSON.stringify({ type: 'answer', re: id, data: '€' });
      return `€${'x'.repeat(bytes - Buffer.byteLength(frame))}`;
    });
    assert.deepEqual((await ask('refuse')).error, { code: 'busy', message: 'later', data: [1] });
    assert.deepEqual((await ask('crash')).error, { code: 'failed', message: 'broken' });
    assert.deepEqual([gist(await ask('other')), gist(await ask('bigint'))], ['no_handler', 'invalid']);
    for (const bytes of [ANSWER_BYTES_MAX + 1, 100 * ANSWER_BYTES_MAX]) assert.equal(gist(await ask('fill', bytes)), 'too_large');
    assert.match(String(gist(await ask('fill', ANSWER_BYTES_MAX))), /^€x+$/);
    assert.deepEqual([gist(await ask('echo')), troubles], [null, []]);
  });

  test(`the signal aborts when the caller gives up, at the timeout and at a close, over ${transport}`, async (context) => {
    const { client, ask, held, reasons, troubles } = await connect(context, transport);
    const caller = new AbortController();
    const givenUp = ask('hold', 1, {}, caller.signal);
    await until(() => held.length, 1);
    caller.abort();
    await assert.rejects(givenUp);
    await until(reasons, ['cancelled']);

    assert.equal(gist(await ask('hold', 2, { timeout_ms: 1000 })), 'timeout');
    await until(reasons, ['cancelled', 'timeout']);
    for (const { finish } of held) finish();
    assert.deepEqual([gist(await ask('echo', 3)), troubles], [3, []]);

    const cut = ask('hold', 4);
    await until(() => held.length, 3);
    client.disconnect();
    assert.deepEqual([gist(await cut), reasons()[2]], ['disconnected', 'connection_lost']);
  });

  test(`of 600 open calls, each gets its own answer or is refused unseen, over ${transport}`, async (context) => {
    const { ask, held, troubles } = await connect(context, transport);
    const results: unknown[] = [];
    let refused = 0;
    const hold = async (number: number) => {
      results[number] = gist(await ask('hold', number));
      if (results[number] === 'too_many_calls') refused += 1;
    };
    const all: Promise<void>[] = [];
    // The callers share the event loop with the client. All requests in one turn would block it on
    // a busy machine for so long that the client takes its gateway for dead.
    while (all.length < 600) {
      for (let count = 0; count < 30; count++) all.push(hold(all.length));
      await until(() => [held.length + refused, troubles], [all.length, []]);
    }
    assert.deepEqual([held.length, refused], [OPEN_CALLS_MAX, 600 - OPEN_CALLS_MAX]);
    // So many other frames at once would exceed the rate limit of the client.
    for (const { finish } of held.toReversed()) finish();
    await Promise.all(all);
    assert.equal(results.filter((result, number) => result === number).length, OPEN_CALLS_MAX);
    assert.deepEqual([gist(await ask('echo', 'after')), held.length, troubles], ['after', OPEN_CALLS_MAX, []]);
  });

  test(`a running handler answers before the client leaves a draining gateway, over ${transport}`, async (context) => {
    const { ask, held, reasons, gateways, troubles } = await connect(context, transport);
    const running = ask('hold', 'kept');
    await until(() => held.length, 1);
    await drain(gateways[0] ?? '', async () => {
      // The gateway refuses new calls once the move is due.
      await until(async () => gist(await ask('echo')), 'closing');
      const waiting = ask('echo', 'moved', { wait_ms: WAIT_MS });
      assert.equal(gateways.length, 1);
      held[0]?.finish();
      const results = [await running, await waiting].map((result) => [gist(result), result.gateway]);
      assert.deepEqual([results, reasons(), troubles], [[['kept', gateways[0]], ['moved', gateways[1]]], [undefined], []]);
    });
  });

  test(`a client whose calls overlap all the time moves without a failed one, over ${transport}`, async (context) => {
    const { client, ask, gateways, troubles } = await connect(context, transport);
    let [sent, runs] = [0, 0];
    client.handle('work', (number: number) => {
      runs += 1;
      return setTimeout(number % 50, number);
    });
    const callUntil = (moves: number) =>
      Array.from({ length: 8 }, async () => {
        while (gateways.length <= moves) {
          const number = sent++;
          assert.equal(gist(await ask('work', number, { wait_ms: WAIT_MS })), number);
        }
      });
    for (const moves of [1, 2, 3]) {
      await Promise.all([...callUntil(moves), drain(gateways.at(-1) ?? '', () => until(() => gateways.length > moves, true))]);
    }
    assert.deepEqual([runs, troubles], [sent, []]);
  });
}
