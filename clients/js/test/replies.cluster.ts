/** Results of pushes whose listeners are slow or fail, with real gateways. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';

import { type Push, Switchboard, type Transport } from 'switchboard-client';
import { WebSocket } from 'ws';

import { call, cluster, mint, until } from './service.js';

/** Error of the listeners. The client leaves it to the process, where it would fail the test. */
const failure = new Error('the listener fails');

/** Listeners by the event of the push. */
const listeners: Record<string, (push: Push) => unknown> = {
  quick: ({ reply }) => { reply('quick'); },
  silent: () => undefined,
  slow: () => new Promise(() => undefined),
  throws: () => { throw failure; },
  rejects: () => Promise.reject(failure),
  large: ({ reply }) => { reply('x'.repeat(70_000)); },
  function: ({ reply }) => { reply(() => 1); },
};

/** Takes the failures of listeners from the test runner, and returns them. */
function catchFailures(context: TestContext): unknown[] {
  const caught: unknown[] = [];
  const events: NodeJS.EventEmitter = process;
  for (const event of ['uncaughtException', 'unhandledRejection']) {
    const former = events.listeners(event) as (() => void)[];
    events.removeAllListeners(event).on(event, (error) => caught.push(error));
    context.after(() => {
      events.removeAllListeners(event);
      for (const listener of former) events.on(event, listener);
    });
  }
  return caught;
}

interface Answer {
  reply_errors?: number;
  results: { status: string; reply?: unknown; reply_error?: string }[];
}

for (const transport of ['websocket', 'sse'] satisfies Transport[]) {
  test(`the sender learns why a reply is lacking, over ${transport}`, async (context) => {
    const caught = catchFailures(context);
    const client = new Switchboard(cluster.urls, { WebSocket, transports: [transport], token: mint(transport), timeout: cluster.patienceMs });
    context.after(() => { client.disconnect(); });
    client.on('push', (push) => listeners[push.event ?? '']?.(push)).connect();
    await client.ready();

    const expected = [
      ['slow', undefined, 'missing'],
      ['quick', 'quick', undefined],
      ['silent', undefined, undefined],
      ['throws', undefined, 'listener_failed'],
      ['silent', undefined, undefined],
      ['rejects', undefined, 'listener_failed'],
      ['large', undefined, 'too_large'],
      ['function', undefined, 'invalid'],
      ['silent', undefined, undefined],
    ];
    const terms = { data: 0, ack: 'client', timeout_ms: Math.min(cluster.patienceMs, 60_000) };
    const items = expected.map(([event]) => ({ user: transport, event, ...terms }));
    const { results } = JSON.parse(await call('push:batch', { items })) as { results: Answer[] };
    const told = results.map(({ results: [one], reply_errors: count }) => [one?.status, one?.reply, one?.reply_error, count]);
    assert.deepEqual(told, expected.map(([, reply, error]) => ['acked', reply, error, error && 1]));
    await until(() => caught, [failure, failure]);
  });

  test(`both sides learn of a reply that a quick push has overtaken, over ${transport}`, async (context) => {
    const user = `overtaken-${transport}`;
    const client = new Switchboard(cluster.urls, { WebSocket, transports: [transport], token: mint(user), timeout: cluster.patienceMs });
    context.after(() => { client.disconnect(); });
    const [errors, finishers]: [string[], (() => void)[]] = [[], []];
    client.on('error', ({ code }) => errors.push(code)).on('push', async ({ event, reply }) => {
      if (event === 'slow') await new Promise<void>((resolve) => finishers.push(resolve));
      reply(event);
    });
    client.connect();
    await client.ready();
    const push = async (event: string) => {
      const body = { event, data: 0, ack: 'client', timeout_ms: Math.min(cluster.patienceMs, 60_000) };
      const { results: [one] } = JSON.parse(await call(`users/${user}/push`, body)) as Answer;
      return [one?.reply, one?.reply_error];
    };

    const slow = push('slow');
    await until(() => finishers.length, 1);
    assert.deepEqual([await push('quick'), await slow], [['quick', undefined], [undefined, 'missing']]);
    finishers[0]?.();
    await until(() => errors, ['too_late']);
  });
}
