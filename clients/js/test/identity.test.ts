/** Logins and tokens. */

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';

import { network } from './fake-fetch.js';
import { continuity, jwt, latest, pass, push, reconnect, settled, sockets, start, useFakeTime, WELCOME } from './fake-gateway.js';

useFakeTime();

const HELLO = { type: 'hello', frame_bytes_max: 65_536 };

/** Returns a `getToken` whose tokens have no readable end. */
function numberedTokens(): () => string {
  let calls = 0;
  return () => `token ${String(++calls)}`;
}

/** Moves the wall clock while timers stand still, as in a machine that sleeps. */
function sleep(ms: number): void {
  const now = Date.now.bind(Date);
  mock.method(Date, 'now', () => now() + ms);
}

/** Refuses the token of the current attempt, waits for the next attempt, and returns the token. */
async function refuse(): Promise<unknown> {
  const socket = latest();
  await socket.receive(HELLO);
  await socket.end(4001, { reconnect: false });
  for (let waits = 0; waits < 80 && latest() === socket; waits += 1) await pass(250);
  return socket.sent[0]?.token;
}

test('after another login the client has a new token, and nothing of the former user', async () => {
  let sub = 'alice';
  const [client, events] = await start({ user: undefined, getToken: () => jwt(3600, { sub }) });
  await latest().welcome();
  await latest().receive(push(1));
  const greetings = [];
  for (sub of ['alice', 'carol']) {
    client.disconnect();
    client.connect();
    await pass(0);
    greetings.push(await latest().welcome({ user: sub, resumed: sub === 'alice' }));
    await latest().receive(push(1));
  }
  assert.deepEqual(greetings.map((greeting) => greeting?.resume), [{ token: 'again', seq: 1 }, undefined]);
  assert.equal(greetings[1]?.token, jwt(3600, { sub: 'carol' }));
  assert.deepEqual(events.filter((event) => event === 'push 1').length, 2, 'once for each user');
});

test('a token that arrives after its login has ended is not used', async () => {
  const answers: ((token: string) => void)[] = [];
  const [client] = await start({ getToken: () => new Promise((resolve) => answers.push(resolve)) });
  client.disconnect();
  client.connect();
  await pass(0);
  answers[1]?.('of carol');
  await settled();
  answers[0]?.('of alice');
  await settled();
  assert.equal((await latest().welcome())?.token, 'of carol');
});

test('the old connection of a move ends at once if the new one has another user', async () => {
  const [, events] = await start();
  const old = latest();
  await old.welcome();
  await old.receive({ type: 'goodbye', code: 4200, reason: 'drain', reconnect: true, after_ms: 0 });
  await pass(0);
  await latest().welcome({ user: 'carol' });
  await old.receive(push(1));
  assert.deepEqual([old.isClosed, events.at(-1)], [true, 'connected']);
});

test('a reset drops the identity and all that belongs to it', async () => {
  const [client] = await start({ token: 'of alice', meta: { name: 'Alice' }, topics: ['dm:alice'] });
  const [room, connected] = [client.subscribe('room'), continuity(client)];
  client.follow(['bob']);
  await latest().welcome();
  await latest().confirmAll();
  client.reset({ user: 'carol' });
  client.connect();
  await pass(0);
  await latest().welcome({ user: 'carol' });
  assert.deepEqual(latest().sent, [{ type: 'connect', id: 0, user: 'carol', topics: [], topic_events: true, calls: true, recover: true, inbox_since: 'confirmed' }]);
  assert.deepEqual([room.state, connected], ['unsubscribed', ['new', 'new']]);
});

test('an error page is not taken for a token', async () => {
  const tokens = ['<html>502 Bad Gateway</html>', 'good'];
  const [, events] = await start({ getToken: () => tokens.shift() ?? null });
  assert.deepEqual([sockets.length, events.at(-1)], [0, 'error token']);
  await pass(250);
  assert.equal((await latest().welcome())?.token, 'good');
});

test('a token is replaced on demand, and a refused one is not kept', async () => {
  const [client] = await start({ token: 'first' });
  await latest().welcome();
  const done = Promise.all([client.refresh('second'), assert.rejects(client.refresh('wrong'), { code: 'unauthorized' })]);
  await latest().confirmAll(({ token }) => token === 'wrong' && 'unauthorized');
  await done;
  await reconnect();
  await latest().receive({ type: 'hello', frame_bytes_max: 65_536 });
  await client.refresh('third');
  await latest().receive(WELCOME);
  const withTokens = latest().sent.filter(({ token }) => token);
  assert.deepEqual(withTokens.map(({ type, token }) => [type, token]), [['connect', 'second'], ['refresh', 'third']]);
});

test('forbidden topics cause one renewal, and stay forbidden only if that does not help', async () => {
  let calls = 0;
  const [client] = await start({ getToken: () => `token ${String(++calls)}` });
  await latest().welcome();
  const handles = ['open', 'invited', 'secret'].map((topic) => client.subscribe(topic));
  let refused = ['invited', 'secret'];
  await latest().confirmAll(({ type, topics = [] }) => {
    if (type === 'refresh') refused = ['secret'];
    return (topics as string[]).some((topic) => refused.includes(topic)) && 'forbidden';
  });
  assert.deepEqual([calls, handles.map(({ state }) => state)], [2, ['subscribed', 'subscribed', 'unsubscribed']]);
  assert.deepEqual(latest().frames('unsubscribe'), [], 'that would end a subscription by a service');
});

test('the token of a subscription goes with it alone, and is replaced when it is refused', async () => {
  const [client] = await start();
  const own = client.subscribe('dm', { token: 'old', getToken: (topic) => `new for ${topic}` });
  client.subscribe('room');
  assert.deepEqual((await latest().welcome())?.topics, ['room']);
  await latest().confirmAll(({ token }) => token === 'old' && 'unauthorized');
  const requests = latest().frames('subscribe').map(({ topics, token }) => [topics, token]);
  assert.deepEqual(requests, [[['room'], undefined], [['dm'], 'old'], [['dm'], 'new for dm']]);
  assert.equal(own.state, 'subscribed');
});

test('a token that an outage has outlasted is replaced, and only the refusal of the new one is final', async () => {
  // The second kind has ended for the gateway, but not by the clock of the device.
  for (const getToken of [numberedTokens(), () => jwt(3600, { at: Date.now() })]) {
    const [client, events] = await start({ getToken, transports: ['websocket'] });
    await reconnect();
    const old = await refuse();
    assert.equal(client.state, 'connecting');
    assert.notEqual(await refuse(), old);
    assert.equal(events.at(-1), 'disconnected 4001');
  }
});

test('an event stream gets a new token after an outage, too', async () => {
  const [client] = await start({ getToken: numberedTokens(), transports: ['sse'] });
  network.hasStreams = true;
  for (const answer of [{ type: 'closed', code: 4001, reason: 'unauthorized' }, WELCOME]) {
    await pass(1000);
    for (const frame of [{ type: 'opened', secret: 's', frame_bytes_max: 65_536 }, HELLO, answer]) network.streams.at(-1)?.emit(frame);
    await settled();
  }
  const tokens = network.posts.flatMap(({ frames }) => frames.flatMap(({ token }) => token ?? []));
  assert.deepEqual([client.state, tokens], ['connected', ['token 1', 'token 2']]);
});

test('a token is replaced if the machine has slept between getToken and the refusal', async () => {
  await start({ getToken: numberedTokens() });
  sleep(3_600_000);
  await refuse();
  assert.equal((await latest().welcome())?.token, 'token 2');
});

test('a user without a right to connect is refused for good, although every other attempt fails', async () => {
  const [client, events] = await start({ getToken: numberedTokens(), transports: ['websocket'] });
  await reconnect();
  await refuse();
  assert.equal(client.state, 'connecting');
  await reconnect();
  await refuse();
  assert.equal(events.at(-1), 'disconnected 4001');
});

test('the token of a subscription is replaced after an outage, and after a sleep', async () => {
  const [client] = await start();
  const own = client.subscribe('dm', { getToken: numberedTokens() });
  await latest().welcome();
  await latest().confirmAll();
  await reconnect();
  await latest().welcome();
  await latest().confirmAll(({ token }) => {
    if (token === 'token 2') sleep(3_600_000);
    return (token === 'token 1' || token === 'token 2') && 'unauthorized';
  });
  assert.deepEqual([own.state, latest().frames('subscribe').at(-1)?.token], ['subscribed', 'token 3']);
});

test('what a new token has lost ends visibly, and is not requested again', async () => {
  const [client] = await start({ getToken: numberedTokens() });
  const handles = [client.subscribe('kept'), client.subscribe('lost'), client.subscribe('seen', { presence: true })];
  client.follow(['bob', 'eve']);
  await latest().welcome();
  await latest().confirmAll();
  await latest().receive({ type: 'users', online: ['bob', 'eve'], offline: [] });

  const forbidden = { type: 'error', code: 'forbidden', temporary: false };
  await latest().receive({ type: 'unsubscribed', topics: ['lost'] }, forbidden, forbidden);
  const answer = async (): Promise<number> => {
    for (let turn = 0; turn < 5; turn += 1) {
      await pass(1000);
      await latest().confirmAll(({ presence, users = [] }) => (!!presence || (users as string[]).includes('eve')) && 'forbidden');
    }
    return latest().sent.length;
  };
  assert.equal(await answer(), await answer());
  assert.deepEqual(handles.map(({ state }) => state), ['subscribed', 'unsubscribed', 'unsubscribed']);
  assert.deepEqual([client.isOnline('bob'), client.isOnline('eve')], [true, undefined]);
});
