/** Silent gateways and slow networks. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';

import { latest, pass, push, sockets, start, stream, useFakeTime, WELCOME } from './fake-gateway.js';

useFakeTime();

const URLS = ['ws://one/ws', 'ws://two/ws'];
const ANSWER = { type: 'ok', re: 0, revision: 1 };

/** Lets time pass until the client opens another socket, and returns it in seconds. */
async function untilReconnect(): Promise<number> {
  const { length } = sockets;
  for (let tenths = 1; ; tenths += 1) {
    await pass(100);
    if (sockets.length > length) return tenths / 10;
    assert.ok(tenths < 10_000, 'no reconnect');
  }
}

test('a silent gateway is probed and left, and a slow network gets more time each time', async () => {
  await start();
  await latest().welcome();
  const times = [];
  for (let round = 0; round < 3; round += 1) {
    times.push(await untilReconnect());
    await latest().welcome({ resumed: true });
  }
  assert.ok(times.every((time, round) => time > 27 * 2 ** round && time < 45 * 2 ** round), times.join());
  for (let round = 0; round < 10; round += 1) {
    await pass(25_000);
    await latest().receive({ type: 'ping' });
  }
  assert.deepEqual([sockets.length, latest().frames('pong').length], [4, 10]);
});

test('a page that was frozen asks whether its connection still works', async () => {
  await start();
  const socket = latest();
  await socket.welcome();
  const sleep = async () => {
    mock.timers.setTime(Date.now() + 3_600_000);
    await pass(5000);
  };
  await sleep();
  assert.equal(socket.frames('unsubscribe').length, 1);
  await socket.receive({ type: 'ok', re: 0, revision: 1 });
  await pass(10_000);
  assert.equal(sockets.length, 1);
  await sleep();
  await socket.receive(push(1));
  await pass(5000);
  await pass(250);
  assert.equal(sockets.length, 2, 'a push may have waited in the browser since before the loss');
});

test('events of the browser check the connection, also in a hidden tab', async () => {
  const page = Object.assign(new EventTarget(), { document: { hidden: true } });
  const scope = globalThis as unknown as Record<string, unknown>;
  scope.document = page.document;
  scope.addEventListener = page.addEventListener.bind(page);
  scope.removeEventListener = page.removeEventListener.bind(page);
  const [client] = await start();
  await latest().welcome();
  const probes: number[] = [];
  for (const type of ['visibilitychange', 'online', 'resume', 'visibilitychange']) {
    page.document.hidden = probes.length < 3;
    page.dispatchEvent(new Event(type));
    probes.push(latest().frames('unsubscribe').length);
    await latest().receive({ type: 'ok', re: 0, revision: 1 });
  }
  const frozen = latest();
  const closeCodes = ['freeze', 'resume'].map((type) => {
    page.dispatchEvent(new Event(type));
    return frozen.closeCode;
  });
  client.disconnect();
  for (const name of ['document', 'addEventListener', 'removeEventListener']) Reflect.deleteProperty(scope, name);
  assert.deepEqual(probes, [0, 1, 2, 3]);
  assert.deepEqual(closeCodes, [undefined, 4200], 'a thawed page announces its return');
});

test('an answer that was on its way when the network changed proves nothing', async () => {
  const [client] = await start();
  await latest().welcome();
  client.probe();
  client.probe();
  await latest().receive(ANSWER);
  assert.ok((await untilReconnect()) < 4);
});

test('a welcome that was on its way when the network changed proves nothing', async () => {
  const [client] = await start();
  await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
  client.probe();
  await latest().receive(WELCOME);
  assert.ok((await untilReconnect()) < 4);
});

test('a client leaves a gateway whose stream stops, each time within 4.5 s', async () => {
  const [, events] = await start({}, URLS);
  await latest().welcome();
  for (let round = 0; round < 3; round += 1) {
    const frozen = latest();
    await stream(1, 10);
    assert.ok((await untilReconnect()) < 4.5);
    assert.notEqual(latest().url, frozen.url);
    assert.ok(!frozen.isClosed, 'the network may be at fault');
    await latest().welcome();
    await latest().confirmAll();
    assert.equal(frozen.closeCode, 4200);
    assert.deepEqual(events.slice(-2), ['connecting 4108', 'connected']);
  }
});

test('an idle client with a short heartbeat leaves a silent gateway within 4.5 s', async () => {
  await start({ heartbeat: 1000 }, URLS);
  assert.equal((await latest().welcome({ heartbeat_ms: 1000 }))?.heartbeat_ms, 1000);
  for (let beat = 0; beat < 20; beat += 1) {
    await pass(1000);
    await latest().receive({ type: 'ping' });
  }
  assert.equal(latest().frames('unsubscribe').length, 0);
  assert.ok((await untilReconnect()) < 4.5);
});

test('the frozen gateway is not tried first, also after a redirect to it', async () => {
  await start({}, URLS);
  const redirect = URLS.find((url) => url !== latest().url);
  await latest().welcome();
  await latest().end(4203, { redirect });
  await pass(0);
  await latest().welcome();
  await stream(1, 10);
  await untilReconnect();
  assert.notEqual(latest().url, redirect);
  assert.ok((await untilReconnect()) < 1.5, 'a load balancer may have chosen the frozen gateway');
});

test('a stream that ends costs one probe', async () => {
  const [, events] = await start({}, URLS);
  await latest().welcome();
  await stream(1, 10);
  await pass(1500);
  await latest().receive(ANSWER);
  for (let second = 0; second < 20; second += 1) await pass(1000);
  assert.deepEqual([sockets.length, latest().frames('unsubscribe').length, events.at(-1)], [1, 1, 'push 10']);
});

test('a stalled network is no reason to leave, and gets more time when it stalls again', async () => {
  const [, events] = await start({}, URLS);
  const socket = latest();
  await socket.welcome();
  await stream(1, 10);
  for (let tenth = 0; tenth < 80; tenth += 1) await pass(100);
  await socket.receive(ANSWER, push(11), push(12), push(13));
  assert.deepEqual(sockets.filter(({ isClosed }) => !isClosed), [socket]);
  assert.deepEqual(events.filter((event) => !event.startsWith('push')), ['connecting 0', 'connected']);
  assert.ok((await untilReconnect()) > 10);
});

test('a large message on a busy network is no reason to leave', async () => {
  const [, events] = await start({}, URLS);
  const socket = latest();
  await socket.welcome();
  await stream(1, 10);
  await untilReconnect();
  for (const handshakeMs of [900, 1900]) {
    await pass(handshakeMs);
    await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
    assert.deepEqual([latest().sent, socket.isClosed], [[], false]);
    await untilReconnect();
  }
  await socket.receive(push(11), ANSWER);
  assert.deepEqual([events.slice(-2), sockets.filter(({ isClosed }) => !isClosed)], [['push 10', 'push 11'], [socket]]);
});
