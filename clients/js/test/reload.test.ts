/** Resuming in the next page, with a fake window. */

import assert from 'node:assert/strict';
import { afterEach, beforeEach, mock, test } from 'node:test';

import type { Options, ResumeStorage, Switchboard } from 'switchboard-client';

import { continuity, jwt, latest, pass, push, settled, start, stored, useFakeTime } from './fake-gateway.js';

useFakeTime();

const RESUMED = { resumed: true, missed: false, resume: 'next' };
const items = new Map<string, string>();
const storage: ResumeStorage = {
  getItem: (key) => items.get(key) ?? null,
  setItem: (key, value) => items.set(key, value),
  removeItem: (key) => items.delete(key),
};
let page = new EventTarget();
let clients: Switchboard[] = [];

/** Leaves the current page, and loads the next one in this way. */
function load(type: string): void {
  page.dispatchEvent(new Event('pagehide'));
  for (const client of clients.splice(0)) client.disconnect();
  page = new EventTarget();
  mock.method(performance, 'getEntriesByType', () => [{ type }]);
  const events = { addEventListener: page.addEventListener.bind(page), removeEventListener: page.removeEventListener.bind(page) };
  Object.assign(globalThis, { document: {}, sessionStorage: storage, ...events });
}

beforeEach(() => {
  load('navigate');
  items.clear();
  let draws = 0;
  mock.method(Math, 'random', () => 0.5 + ++draws / 1e6);
});

afterEach(() => {
  page = new EventTarget();
  clients = [];
});

/** Connects a client, and returns it with its events and its field `resume`. */
async function open(options: Options = {}, welcome: Record<string, unknown> = RESUMED) {
  const [client, events] = await start(options);
  const connected = continuity(client);
  clients.push(client);
  const resume = (await latest().welcome(welcome))?.resume;
  await latest().confirmAll();
  return { client, events, connected, resume };
}

test('a reloaded page resumes, and still loads its state', async () => {
  await open({ topics: ['room'] }, {});
  await latest().receive(push(1), push(2));
  assert.equal(items.size, 0, 'a duplicate of the tab would take the state');
  load('reload');
  assert.equal(latest().closeCode, 4210);
  const { events, connected, resume } = await open();
  await latest().receive(push(2), push(3));
  assert.deepEqual([resume, connected, events.slice(2), items.size], [{ token: 'again', seq: 2 }, ['new'], ['push 3'], 0]);
});

test('pushes wait for a later subscription, also through another reload and a remount', async () => {
  await open({ topics: ['room'] }, {});
  load('reload');
  await open();
  await latest().receive(push(1, { topic: 'room' }));
  load('reload');
  const { client, events } = await open();
  await latest().receive(push(2, { topic: 'room' }));
  await pass(9000);
  client.subscribe('room').unsubscribe();
  const got: unknown[] = [];
  const subscribed = continuity(client.subscribe('room').on('push', ({ data }) => got.push(data)));
  await latest().receive(push(3, { topic: 'room' }));
  await latest().confirmAll();
  assert.deepEqual([got, events.slice(2), subscribed], [[1, 2, 3], ['push 1', 'push 2', 'push 3'], ['new']]);
});

test('a topic that the page does not ask for is left, unless its token names it', async () => {
  const token = jwt(3600, { topics: 'inbox:{user}' });
  await open({ token, topics: ['room', 'inbox:alice'] }, {});
  load('reload');
  const { client, events } = await open({ token });
  await latest().receive(push(1, { topic: 'room' }), push(2, { topic: 'inbox:alice' }));
  await pass(10_000);
  assert.deepEqual([latest().frames('unsubscribe').at(-1)?.topics, events.slice(2)], [['room'], ['push 2']]);
  const subscribed = continuity(client.subscribe('room'));
  await latest().confirmAll();
  assert.deepEqual(subscribed, ['missed']);
});

test('the state is for the same user only, and not for one after a reset', async () => {
  const { client } = await open({}, {});
  client.reset();
  load('reload');
  assert.equal((await open({}, {})).resume, undefined);
  load('reload');
  assert.equal((await open({ user: 'carol' }, { user: 'carol' })).resume, undefined);
});

test('waiting pushes do not reach another user whose token shows no name', async () => {
  const options = { user: undefined, token: 'opaque' };
  await open({ ...options, topics: ['room'] }, {});
  load('reload');
  await open(options);
  await latest().receive(push(1, { topic: 'room' }));
  load('reload');
  const { events } = await open({ ...options, topics: ['room'] }, { user: 'carol', missed: true });
  await settled();
  assert.deepEqual(events.slice(2), []);
});

test('waiting pushes end with the login', async () => {
  await open({ topics: ['room'] }, {});
  load('reload');
  const { client, events } = await open();
  await latest().receive(push(1, { topic: 'room' }));
  client.disconnect();
  client.subscribe('room');
  await settled();
  assert.deepEqual(events.slice(2), ['disconnected 0']);
});

test('another page resumes only with a given storage, and none with `null`', async () => {
  const resumes = [];
  for (const [type, options] of [['navigate', {}], ['navigate', { storage }], ['reload', { storage: null }]] as const) {
    await open(options, {});
    load(type);
    resumes.push(!!(await open(options, {})).resume);
    load('navigate');
    items.clear();
  }
  assert.deepEqual(resumes, [false, true, false]);
});

test('a blocked, full or damaged storage makes the reloaded page miss pushes, and no more', async () => {
  const refuse = () => assert.fail('refused');
  const broken = [{ getItem: refuse }, { setItem: refuse }, { getItem: () => '{' }, { getItem: () => '[null]' }];
  for (const part of broken) {
    const options = { storage: { ...storage, ...part } };
    await open(options, {});
    load('reload');
    const { client, connected, resume } = await open(options, { missed: false });
    const subscribed = continuity(client.subscribe('room'));
    await latest().confirmAll();
    assert.deepEqual([resume, connected, subscribed], [undefined, ['missed'], ['missed']]);
    load('navigate');
  }
});

test('the clients of a page each find their own state, in any order', async () => {
  const all = [{ user: 'alice', topics: ['a'] }, { user: 'alice', topics: ['b'] }, { user: 'bob', topics: ['a'] }];
  for (const [index, options] of all.entries()) await open(options, { user: options.user, resume: String(index) });
  load('reload');
  const resumes = [];
  for (const options of all.reverse()) resumes.push((await open(options, { ...RESUMED, user: options.user })).resume);
  assert.deepEqual(resumes, ['2', '1', '0'].map((token) => ({ token, seq: 0 })));
});

test('a reloaded page continues its streams without a resume, and replays what no listener had', async () => {
  await open({ topics: ['room', 'hall'] }, {});
  await latest().receive(stored(1), stored(2, 'room'), stored(3, 'hall'));
  load('reload');
  await open();
  await latest().receive(stored(4, 'room'));
  load('reload');
  const { client, events } = await open({}, { missed: true });
  const { inbox_since: inbox, since } = latest().frames('connect')[0] ?? {};
  assert.deepEqual([inbox, since], ['p1', { room: 'p2', hall: 'p3' }]);
  client.subscribe('room');
  await latest().confirmAll();
  await latest().receive(stored(4, 'room'));
  await pass(10_000);
  client.subscribe('hall');
  await latest().confirmAll();
  assert.deepEqual(latest().frames('subscribe').map((frame) => frame.since), [{ room: 'p2' }, undefined]);
  assert.deepEqual(events.slice(2), ['push 4']);
});

test('`last` fills a reloaded page anew, and `remember` prefers the position of its own tab', async () => {
  const options = { inbox: { remember: true }, positionStorage: storage };
  await open({ ...options, topics: ['room'] }, {});
  await latest().receive(stored(1), stored(2, 'room'));
  for (const key of items.keys()) items.set(key, 'of another tab');
  load('reload');
  const { client, events } = await open(options);
  await latest().receive(stored(3, 'room'));
  client.subscribe('room', { last: 5 });
  await latest().confirmAll();
  await latest().receive(stored(2, 'room'), stored(3, 'room'));
  const [{ inbox_since: inbox } = {}, { since, last } = {}] = [...latest().frames('connect'), ...latest().frames('subscribe')];
  assert.deepEqual([inbox, since, last, events.slice(2)], ['p1', undefined, 5, ['push 2', 'push 3']]);
});

test('a page that returns from the back/forward cache resumes, and leaves no state', async () => {
  const { connected } = await open({}, {});
  for (const type of ['pagehide', 'pageshow']) page.dispatchEvent(new Event(type));
  await pass(500);
  assert.deepEqual((await latest().welcome(RESUMED))?.resume, { token: 'again', seq: 0 });
  assert.deepEqual([connected, items.size], [['new', 'resumed'], 0]);
});

for (const storage of [undefined, null]) {
  test(`a page that returns from the cache asks for its token again, with storage ${String(storage)}`, async () => {
    const tokens = ['of alice', new Error('401'), 'of bob'];
    const getToken = (): Promise<string> => {
      const next = tokens.shift();
      return typeof next === 'string' ? Promise.resolve(next) : Promise.reject(next ?? new Error('no further token'));
    };
    const { events } = await open({ user: undefined, getToken, ...(storage === null && { storage }) }, {});
    const former = latest();

    for (const type of ['pagehide', 'pageshow']) page.dispatchEvent(new Event(type));
    await pass(500);
    await former.receive(push(1));
    assert.deepEqual([latest() === former, events.at(-1)], [true, 'error token']);

    await pass(500);
    assert.equal((await latest().welcome({ user: 'bob' }))?.token, 'of bob');
  });
}

test('a volatile push waits for no subscription, and is not written to the storage', async () => {
  const cursor = (seq: number) => push(seq, { id: `cursor-${String(seq)}`, data: 'cursor', topic: 'room', volatile: true });
  const first = await open({ topics: ['room'] }, {});
  await latest().receive(cursor(0));
  assert.equal(first.events.at(-1), 'push cursor');
  load('reload');
  await open();
  await latest().receive(push(1, { topic: 'room' }), cursor(1));
  load('reload');
  assert.doesNotMatch([...items.values()].join(), /cursor/);
  const { client, events } = await open();
  await latest().receive(cursor(1));
  client.subscribe('room');
  await settled();
  assert.deepEqual(events.slice(2), ['push 1']);
});

test('a reloaded page without saved state reports a loss, as after a crash of the tab', async () => {
  load('reload');
  assert.deepEqual((await open({}, {})).connected, ['missed']);
  // A tab that crashes has no `pagehide`, and leaves the same storage as one that never connected.
  page = new EventTarget();
  load('reload');
  assert.equal(items.size, 0);
  assert.deepEqual((await open({}, {})).connected, ['missed']);
});

test('a token with an integer finds the remembered position at its first connection', async () => {
  const options = { user: undefined, token: jwt(3600, { sub: 7 }), inbox: { remember: true }, positionStorage: storage };
  await open(options, { user: '7' });
  await latest().receive(stored(1));
  load('navigate');
  await open(options, { user: '7' });
  assert.deepEqual([latest().frames('connect')[0]?.inbox_since, latest().isClosed], ['p1', false]);
});

test('a reloaded page repeats the last confirmation, and gets the unconfirmed messages again', async () => {
  const options = { inbox: { confirm: false } };
  const asked = () => [latest().frames('connect')[0]?.inbox_since, latest().frames('ack').map(({ inbox }) => inbox)];
  const first = await open(options, {});
  await latest().receive(stored(1), stored(2));
  first.client.confirm('p1');
  load('reload');
  const second = await open(options);
  assert.deepEqual(asked(), ['confirmed', ['p1']]);

  await latest().receive({ ...stored(2), seq: 3 });
  second.client.confirm('p2');
  load('reload');
  await open(options);
  assert.deepEqual(asked(), ['p2', ['p2']]);

  load('reload');
  await open(options, { user: 'carol' });
  assert.deepEqual(latest().frames('ack'), []);
});
