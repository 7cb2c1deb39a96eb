/** Server-sent events, and the choice between them and WebSockets. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import type { Transport } from 'switchboard-client';

import { type FakeStream, network } from './fake-fetch.js';
import { latest, pass, push, settled, sockets, start, useFakeTime } from './fake-gateway.js';

useFakeTime();

const SSE = { transports: ['sse'] } as const;
const posted = () => network.posts.map(({ first, frames }) => [first, frames.map(({ type, event }) => event ?? type).join()]);

function stream(): FakeStream {
  return network.streams.at(-1) ?? assert.fail('the client has opened no stream');
}

async function emit(...frames: Record<string, unknown>[]): Promise<void> {
  stream().emit(...frames);
  await settled();
}

const hello = () => emit({ type: 'opened', secret: 's', frame_bytes_max: 65_536 }, { type: 'hello', frame_bytes_max: 65_536 });
const welcome = () => emit({ type: 'welcome', user: 'alice', resume: 'again', heartbeat_ms: 600_000, timeout_ms: 10_000, frames_per_s: 1000 });

async function connectBySse() {
  network.hasStreams = true;
  const started = await start(SSE);
  await hello();
  await welcome();
  network.posts.length = 0;
  return started;
}

test('the address of the stream follows from that of the WebSocket', async () => {
  network.hasStreams = true;
  for (const url of ['ws://ws:1', 'wss://host/live/ws?app=a', 'https://host/live/']) await start(SSE, url);
  const expected = ['http://ws:1/sse?', 'https://host/live/sse?app=a&', 'https://host/live/sse?'];
  assert.deepEqual(network.streams.map(({ url }) => url), expected.map((url) => `${url}post=true&ids=false`));
  await hello();
  assert.deepEqual([network.posts[0]?.url, sockets], ['https://host/live/sse', []]);
  for (const transports of [[], ['ws' as Transport]]) await assert.rejects(start({ transports }), TypeError);
});

test('a stream and its posts keep the query after a redirect', async () => {
  network.hasStreams = true;
  await start(SSE, 'ws://one/ws?tenant=acme');
  await hello();
  await welcome();
  await emit({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0, redirect: 'ws://two/live/ws?gw=2' });
  await pass(0);
  await hello();

  const url = 'http://two/live/sse?gw=2&tenant=acme';
  assert.equal(network.streams.at(-1)?.url, `${url}&post=true&ids=false`);
  assert.equal(network.posts.at(-1)?.url, url);
});

test('a refused or hanging upgrade leads to a stream, and a later reconnect back to a WebSocket', async () => {
  network.hasStreams = true;
  for (const block of [() => latest().end(1006), () => pass(2000)]) {
    const [client, events] = await start();
    const used: unknown[] = [];
    client.on('connected', ({ transport }) => used.push(transport));
    await block();
    await hello();
    await block();
    await welcome();
    assert.deepEqual([events, latest().isClosed], [['connecting 0', 'connected'], true]);
    const { length } = sockets;
    stream().write();
    await settled();
    await pass(250);
    await hello();
    await welcome();
    assert.equal(sockets.length, length);
    await pass(300_000);
    await emit({ type: 'closed', code: 4201, reason: 'rebalance' });
    await pass(250);
    await latest().welcome();
    assert.deepEqual(used, ['sse', 'sse', 'websocket']);
    client.disconnect();
  }
});

test('a gateway that is down, starts late, drains or refuses the token is no reason for a stream', async () => {
  const [client, events] = await start({ getToken: () => 'token' });
  await latest().end(1006);
  network.hasStreams = true;
  await pass(250);
  await latest().end(1006);
  await emit({ type: 'goodbye', code: 4100, reason: 'overloaded', reconnect: true, after_ms: 9000, redirect: 'ws://two/ws' });
  await pass(450);
  await latest().end(1006);
  await hello();
  assert.equal((await latest().welcome())?.token, 'token');
  assert.deepEqual([latest().url, client.state, stream().signal?.aborted], ['ws://two/ws', 'connected', true]);
  await latest().end(4202, {});
  await pass(1000);
  await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
  await latest().end(4001, { reconnect: false });
  assert.deepEqual([events.at(-1), network.streams.length, posted()], ['disconnected 4001', 2, [[1, '']]]);
});

test('with `websocket` alone there is no stream', async () => {
  network.hasStreams = true;
  await start({ transports: ['websocket'] });
  await pass(5000);
  await latest().end(1006);
  assert.deepEqual(network.streams, []);
});

test('events are read across chunks, lines and comments', async () => {
  const [, events] = await connectBySse();
  const text = ': hi\n\nretry: 5\n\ndata: {"type":"push","seq":1,\n: between\ndata:"id":"a","data":"é😀"}\n\n';
  for (const byte of Buffer.from(text)) {
    stream().write(Uint8Array.of(byte));
    await settled();
  }
  assert.equal(events.at(-1), 'push é😀');
});

test('frames keep their order and numbers through failed requests, within the limits of a request', async () => {
  const [client] = await connectBySse();
  network.statuses = [0, 200, 502];
  for (const event of ['a', 'b', 'c', 'd']) client.send(event, 'x'.repeat(30_000)).catch(() => undefined);
  await settled();
  await emit({ type: 'probe' });
  for (const ms of [2500, 50, 100]) await pass(ms);
  assert.deepEqual(posted(), [[2, 'a'], [2, ''], [2, 'a,b'], [2, 'a,b'], [4, 'c,d']]);
  network.posts.length = 0;
  await emit(...Array.from({ length: 150 }, () => ({ type: 'ping' })));
  assert.deepEqual(network.posts.map(({ frames }) => frames.length), [1, 100, 49]);
});

test('after a refused frame the stream may still say why it ends', async () => {
  for (const isKicked of [true, false]) {
    const [client, events] = await connectBySse();
    network.statuses = [410];
    await emit({ type: 'ping' });
    if (isKicked) await emit(push(1), { type: 'closed', code: 4003, reason: 'kicked' });
    await pass(2500);
    assert.deepEqual(events.slice(2), isKicked ? ['push 1', 'disconnected 4003'] : ['connecting 1006']);
    client.disconnect();
  }
});

test('a close is posted before the stream is dropped', async () => {
  const [client, events] = await connectBySse();
  network.statuses = [0];
  client.disconnect();
  await emit(push(1));
  assert.deepEqual([network.posts[0]?.close, network.posts[0]?.keepalive, stream().signal?.aborted], [1000, true, false]);
  await pass(2500);
  assert.deepEqual([stream().signal?.aborted, events.at(-1)], [true, 'disconnected 0']);
});
