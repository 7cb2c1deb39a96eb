/** Handlers of calls with real gateways, over both transports. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';

import { HandlerError, Switchboard, type SwitchboardError, type Transport } from 'switchboard-client';
import { WebSocket } from 'ws';

import { call, type CallResult, callUser, cluster, mint, until } from './service.js';

/** Limits of a gateway with its default settings. */
const ANSWER_BYTES_MAX = 65_536;
const OPEN_CALLS_MAX = 512;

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

  test(`of 600 calls at once, each gets its own answer or is refused unseen, over ${transport}`, async (context) => {
    const { ask, held, troubles } = await connect(context, transport);
    const results: unknown[] = [];
    let refused = 0;
    const all = Array.from({ length: 600 }, async (_, number) => {
      results[number] = gist(await ask('hold', number));
      if (results[number] === 'too_many_calls') refused += 1;
    });
    await until(() => [held.length, refused], [OPEN_CALLS_MAX, 600 - OPEN_CALLS_MAX]);
    // So many other frames at once would exceed the rate limit of the client.
    for (const { finish } of held.toReversed()) finish();
    await Promise.all(all);
    assert.equal(results.filter((result, number) => result === number).length, OPEN_CALLS_MAX);
    assert.deepEqual([gist(await ask('echo', 'after')), held.length, troubles], ['after', OPEN_CALLS_MAX, []]);
  });

  test(`a running handler answers before the client leaves a draining gateway, over ${transport}`, async (context) => {
    const { ask, held, reasons, gateways, troubles } = await connect(context, transport);
    const [first = ''] = gateways;
    const running = ask('hold', 'kept');
    await until(() => held.length, 1);

    // A client without calls at the same gateway shows that the move is due.
    const witness = new Switchboard(cluster.urls, { WebSocket, token: mint('witness'), timeout: cluster.patienceMs });
    context.after(() => { witness.disconnect(); });
    let witnessAt = '';
    witness.on('connected', ({ gateway }) => (witnessAt = gateway));
    await until(async () => {
      witness.disconnect();
      witness.connect();
      await witness.ready();
      return witnessAt;
    }, first);
    await call(`gateways/${first}/drain`, { jitter_ms: 0, deadline_ms: 60_000 });
    context.after(() => call(`gateways/${first}/drain`, undefined, 'DELETE'));
    await until(() => witnessAt === first, false);
    assert.deepEqual([(await ask('echo')).gateway, gateways], [first, [first]]);

    held[0]?.finish();
    assert.deepEqual([gist(await running), reasons()], ['kept', [undefined]]);
    await until(() => gateways.length, 2);
    const after = await ask('echo', 'moved', { wait_ms: 10_000 });
    assert.deepEqual([after.reply, after.gateway, troubles], ['moved', witnessAt, []]);
  });
}
