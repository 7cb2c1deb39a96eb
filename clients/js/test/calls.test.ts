/** Handlers of calls: answers, errors, signals, and moves. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { type Call, HandlerError, type Switchboard, type SwitchboardError } from 'switchboard-client';

import { network } from './fake-fetch.js';
import { type FakeSocket, latest, pass, push, reconnect, settled, sockets, start, useFakeTime, WELCOME } from './fake-gateway.js';

useFakeTime();

const GOODBYE = { type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 100 };
const HELLO = { type: 'hello', frame_bytes_max: 65_536 };

const call = (id: string, event = 'work', fields: object = {}) => ({ type: 'call', id, event, data: id, timeout_ms: 20_000, ...fields });
const answers = (socket = latest()) => socket.frames('answer').map(({ re, data, error }) => [re, error ?? data]);
const codes = () => latest().frames('answer').map(({ error }) => (error as { code: string } | undefined)?.code);

async function connected(bytesMax = 65_536): Promise<[Switchboard, string[], FakeSocket]> {
  const [client, events] = await start();
  await latest().welcome({ answer_bytes_max: bytesMax });
  events.length = 0;
  return [client, events, latest()];
}

/** Adds a handler of `work` whose calls run until the test finishes them. */
function hold(client: Switchboard) {
  const held = new Map<string, Call & { resolve: (result: unknown) => void }>();
  client.handle('work', (_, given) => new Promise((resolve) => held.set(given.id, { ...given, resolve })));
  return {
    async finish(id: string): Promise<void> {
      held.get(id)?.resolve(`${id} done`);
      await settled();
    },
    reasons: () => [...held.values()].map(({ signal }) => (signal.reason as SwitchboardError | undefined)?.code),
  };
}

test('a handler gets the call, and its result is the answer', async () => {
  const [client, , socket] = await connected();
  client.handle('work', (data, { id, event, timeoutMs, signal }) => [data, id, event, timeoutMs, signal.aborted]);
  client.handle('echo', (data) => Promise.resolve(data));
  client.handle('silent', () => undefined);
  await socket.receive(call('a', 'work', { data: { n: 1 } }), call('b', 'silent'));
  for (const data of [0, false, '']) await socket.receive(call('c', 'echo', { data }));
  const expected = [['a', [{ n: 1 }, 'a', 'work', 20_000, false]], ['b', null], ['c', 0], ['c', false], ['c', '']];
  assert.deepEqual(socket.frames('answer'), expected.map(([re, data]) => ({ type: 'answer', re, data })));
});

test('the newest handler of an event answers, and without one the caller is told', async () => {
  const [client, , socket] = await connected();
  const shared = () => 'shared';
  const removers = [shared, () => 'middle', shared].map((handler) => client.handle('work', handler));
  for (const remove of removers.reverse()) {
    await socket.receive(call('a'));
    remove();
    remove();
  }
  await socket.receive(call('b'), call('c', 'constructor'));
  assert.deepEqual(answers().slice(0, 3), [['a', 'shared'], ['a', 'middle'], ['a', 'shared']]);
  assert.deepEqual(codes().slice(3), ['no_handler', 'no_handler']);
});

test('a thrown value becomes an error without its stack', async () => {
  const [client, events, socket] = await connected();
  const failed = (message: string) => ({ code: 'failed', message });
  const cases: [thrown: unknown, error: object][] = [
    [new HandlerError('busy', 'later', { in: 5 }), { code: 'busy', message: 'later', data: { in: 5 } }],
    [new HandlerError('busy'), { code: 'busy', message: '' }],
    [Object.assign(new Error('no file'), { code: 'ENOENT', data: 'private' }), failed('no file')],
    ['a text', failed('a text')],
    [undefined, failed('')],
    [null, failed('')],
    [Object.create(null), failed('')],
  ];
  for (const [thrown, error] of cases) {
    const fail = () => { throw thrown; };
    client.handle('throws', fail);
    client.handle('rejects', () => Promise.resolve().then(fail));
    await socket.receive(call('a', 'throws'), call('b', 'rejects'));
    assert.deepEqual(answers().slice(-2), [['a', error], ['b', error]]);
  }
  assert.deepEqual(events, []);
});

test('an answer without a JSON form is invalid', async () => {
  const [client, , socket] = await connected();
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const handlers = [() => cycle, () => 1n, () => Symbol(), () => () => 1, () => Promise.reject(new HandlerError('own', '', 1n))];
  for (const handler of handlers) {
    client.handle('work', handler);
    await socket.receive(call('a'));
  }
  assert.deepEqual(codes(), handlers.map(() => 'invalid'));
});

test('the limit of an answer counts the UTF-8 bytes of its frame', async () => {
  const [client, , socket] = await connected(1000);
  const room = 1000 - JSON.stringify({ type: 'answer', re: 'a', data: '' }).length;
  const fitting = '€'.repeat(100) + 'x'.repeat(room - 300);
  client.handle('work', (data) => data);
  client.handle('fail', () => { throw new Error('x'.repeat(1000)); });
  for (const data of [fitting, `${fitting}x`, '\ud800']) await socket.receive(call('a', 'work', { data }));
  await socket.receive(call('a', 'fail'));
  assert.deepEqual([codes(), socket.isClosed], [[undefined, 'too_large', undefined, 'too_large'], false]);
});

test('calls start in their order with pushes, and answers wait for nothing', async () => {
  const [client, events, socket] = await connected();
  const calls = hold(client);
  client.handle('note', (data) => events.push(`call ${String(data)}`) && 'noted');
  client.on('push', () => new Promise(() => undefined));
  await socket.receive(call('slow'), push(1, { ack: true }), call('a', 'note'), push(2), call('b', 'note'));
  await calls.finish('slow');
  assert.deepEqual(events, ['push 1', 'call a', 'push 2', 'call b']);
  assert.deepEqual(answers(), [['a', 'noted'], ['b', 'noted'], ['slow', 'slow done']]);
});

test('a cancel and a timeout abort only their calls, which then stay unanswered', async () => {
  const [client, events, socket] = await connected();
  const calls = hold(client);
  await socket.receive(call('a'), call('b', 'work', { timeout_ms: 1000 }), call('c', 'work', { timeout_ms: 2000 }));
  await socket.receive({ type: 'cancel', id: 'a', reason: 'cancelled' }, { type: 'cancel', id: 'other', reason: 'timeout' });
  await pass(999);
  assert.deepEqual(calls.reasons(), ['cancelled', undefined, undefined]);
  await pass(1);
  for (const id of ['a', 'b', 'c']) await calls.finish(id);
  await pass(1000);
  await socket.receive({ type: 'error', re: 'c', code: 'unknown_call', message: '', temporary: false });
  assert.deepEqual([calls.reasons(), answers(), events], [['cancelled', 'timeout', undefined], [['c', 'c done']], []]);
});

test('the end of a connection aborts its calls, and the next one gets no answer of theirs', async () => {
  const [client, , socket] = await connected();
  const calls = hold(client);
  await socket.receive(call('a'));
  await reconnect();
  await latest().welcome({ resumed: true });
  await calls.finish('a');
  await latest().receive(call('b'));
  client.disconnect();
  await calls.finish('b');
  assert.deepEqual([calls.reasons(), sockets.flatMap(answers)], [['connection_lost', 'connection_lost'], []]);
});

test('a listener of the signal can disconnect the client', async () => {
  const [client, , socket] = await connected();
  client.handle('work', (_, { signal }) => {
    signal.onabort = () => { client.disconnect(); };
    return new Promise(() => undefined);
  });
  await socket.receive(call('a'));
  await socket.end(1006);
  await pass(60_000);
  assert.deepEqual([client.state, sockets.length], ['disconnected', 1]);
});

test('a client leaves a draining gateway once that has all answers', async () => {
  const [client, events, old] = await connected();
  const calls = hold(client);
  await old.receive(call('a'), GOODBYE);
  await pass(100);
  await pass(15_000);
  assert.equal(sockets.length, 1);
  await calls.finish('a');

  // One call arrives during the handshake, and one while the client waits for the confirmation.
  await old.receive(call('b'));
  await latest().receive(HELLO);
  await calls.finish('b');
  await old.receive(call('c'));
  await old.confirm('unsubscribe');
  await calls.finish('c');
  assert.deepEqual(latest().sent, []);
  await old.confirm('unsubscribe');
  assert.equal(latest().frames('connect').length, 1);
  assert.deepEqual([answers(old), events], [['a', 'b', 'c'].map((id) => [id, `${id} done`]), []]);
});

test('a client moves at once when the draining gateway waits no longer', async () => {
  const [client, events, old] = await connected();
  const calls = hold(client);
  await old.receive(call('a'), GOODBYE);
  await pass(100);
  await old.end(4200);
  await latest().welcome({ resumed: true });
  assert.deepEqual([calls.reasons(), events, sockets.length], [['connection_lost'], ['resumed'], 2]);
});

test('a disconnect ends a move that waits for a handler', async () => {
  const [client, , old] = await connected();
  hold(client);
  await old.receive(call('a'), GOODBYE);
  await pass(100);
  client.disconnect();
  await pass(0);
  await pass(60_000);
  assert.equal(sockets.length, 1);
});

test('an old connection stays for a call that has arrived during the move', async () => {
  const [client, , old] = await connected();
  const calls = hold(client);
  await old.receive(GOODBYE);
  await pass(100);
  await latest().welcome();
  await old.receive(call('a'));
  await pass(10_000);
  assert.equal(old.isClosed, false);
  await calls.finish('a');
  assert.deepEqual([answers(old), answers(), old.isClosed], [[['a', 'a done']], [], true]);
});

test('an event stream posts its answers, within the limit of a post', async () => {
  network.hasStreams = true;
  const [client] = await start({ transports: ['sse'] });
  client.handle('work', (length: number) => 'x'.repeat(length));
  const welcome = { ...WELCOME, answer_bytes_max: 65_536 };
  network.streams[0]?.emit({ type: 'opened', secret: 's', frame_bytes_max: 1000 }, HELLO, welcome);
  network.streams[0]?.emit(call('a', 'work', { data: 1000 }), call('b', 'work', { data: 1 }));
  await settled();
  const [, large, small] = network.posts.flatMap(({ frames }) => frames);
  assert.deepEqual(large?.error, { code: 'too_large', message: 'the answer has more than 1000 bytes' });
  assert.deepEqual(small, { type: 'answer', re: 'b', data: 'x' });
});
