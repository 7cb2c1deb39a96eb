/** Logins and tokens. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { continuity, jwt, latest, pass, push, reconnect, settled, sockets, start, useFakeTime, WELCOME } from './fake-gateway.js';

useFakeTime();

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
  assert.deepEqual(latest().sent, [{ type: 'connect', id: 0, user: 'carol', topics: [], topic_events: true, calls: true, recover: true }]);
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
