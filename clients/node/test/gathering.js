/**
 * Gathering of concurrent pushes, seen by a proxy and by clients. `API` is a cluster's URL, and
 * `CLIENTS` the address for clients of a gateway. `LIMITED_API` takes 3 items in a batch.
 */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { EventEmitter, on, once } from 'node:events';
import http from 'node:http';
import { createInterface } from 'node:readline';
import { buffer, text } from 'node:stream/consumers';
import { test as nodeTest } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Service, SwitchboardError } from 'switchboard-service';

/**
 * @import { TestContext } from 'node:test'
 * @typedef {{ path: string, size: number, forward: (api?: string) => Promise<Answer> }} Seen
 * @typedef {{ status: number, body: string }} Answer
 */

const { API = '', CLIENTS, LIMITED_API } = process.env;
const patienceMs = Number(process.env.PATIENCE) * 1000;

/** Options of a push whose outcome is not `stale` after a late read on a busy machine. */
const CACHED = /** @type {const} */ ({ consistency: 'cached' });

/** @type {(name: string, run: (t: TestContext) => Promise<void>) => unknown} */
const test = (name, run) => nodeTest(name, { timeout: 2 * patienceMs }, run);

/** @param {number} count */
const range = (count) => [...Array(count).keys()];

/** @param {{ outcome: string }[]} results */
const outcomes = (results) => [...new Set(results.map(({ outcome }) => outcome))];

/**
 * Service behind a proxy that notes each request. The `size` of one that is not gathered is 1.
 * @param {TestContext} t
 * @param {(request: Seen) => Promise<Answer> | Answer} [handle]
 */
async function proxied(t, handle = ({ forward }) => forward()) {
  const [seen, arrivals] = [/** @type {Seen[]} */ ([]), new EventEmitter()];
  const server = http.createServer(async (request, response) => {
    const [path, body] = [request.url ?? '', await buffer(request)];
    const forward = async (api = API) => {
      const passed = http.request(api, { method: request.method, path, headers: request.headers }).end(body);
      const [answer] = await once(passed, 'response');
      return { status: answer.statusCode, body: await text(answer) };
    };
    const one = { path, size: JSON.parse(`${body}`).independent?.length ?? 1, forward };
    seen.push(one);
    arrivals.emit('request', response);
    const answer = await handle(one);
    response.writeHead(answer.status).end(answer.body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
  const service = new Service({ apis: url, deadlineMs: 2 * patienceMs, attemptMs: patienceMs });
  t.after(() => (service.close(), server.close().closeAllConnections()));
  return { service, url, arrivals, seen, sizes: () => seen.splice(0).map(({ size }) => size) };
}

/**
 * Client of a new user.
 * @param {TestContext} t
 */
async function connect(t) {
  const user = randomUUID();
  const request = http.get(`http://${CLIENTS}/sse?user=${user}`);
  t.after(() => request.destroy());
  const [response] = await once(request, 'response');
  const input = createInterface({ input: response }).on('error', () => {});
  const lines = on(input, 'line');
  const next = async (/** @type {string} */ type) => {
    for (;;) {
      const [line] = (await lines.next()).value;
      const frame = line.startsWith('data: ') && JSON.parse(line.slice('data: '.length));
      if (frame.type === type) return frame;
    }
  };
  const { connection } = await next('welcome');
  const read = async (/** @type {number} */ count) => {
    const frames = [];
    while (frames.length < count) frames.push(await next('push'));
    return frames;
  };
  // A push through the same process then finds the client also with `CACHED`.
  for (const api of [API, LIMITED_API]) await (await fetch(`${api}/v1/users/${user}`)).text();
  return { user, connection, read, data: async (count = 1) => (await read(count)).map(({ data }) => data) };
}

/**
 * Concurrent pushes of the numbers from 0.
 * @param {Service} service
 * @param {string} user
 * @param {number} count
 */
function burst(service, user, count) {
  return Promise.all(range(count).map((data) => service.pushToUser(user, { data }, CACHED)));
}

/**
 * Asserts that a client has got the numbers of some bursts in any order, and nothing else.
 * @param {Awaited<ReturnType<typeof connect>>} client
 * @param {number[]} counts
 */
async function assertOnce(client, ...counts) {
  const expected = counts.flatMap(range);
  await (await fetch(`${API}/v1/users/${client.user}/push`, { method: 'POST', body: '{"data":"end"}' })).text();
  assert.deepEqual((await client.data(expected.length + 1)).sort(), [...expected, 'end'].sort());
}

/** Promise that stays pending until `open`. */
function gate() {
  const events = new EventEmitter();
  return { opened: once(events, 'open'), open: () => events.emit('open') };
}

test('calls of one tick share a request, arrive in order and get their own results', async (t) => {
  const [{ service, sizes }, { user, connection, read }] = [await proxied(t), await connect(t)];
  const push = (/** @type {number} */ data) =>
    data % 2 ? service.pushToUser(user, { data }, CACHED) : service.pushToConnection(connection, { data }, CACHED);
  const results = await Promise.all(range(64).map(push));
  assert.deepEqual([sizes(), outcomes(results)], [[64], ['delivered']]);
  assert.deepEqual(
    (await read(64)).map(({ id, data }) => [id, data]),
    results.map((result, data) => ['id' in result && result.id, data]),
  );
});

test('a burst is split, and callers in a loop keep sharing requests', async (t) => {
  const { service, sizes } = await proxied(t);
  assert.deepEqual(outcomes(await burst(service, 'nobody', 6400)), ['offline']);
  assert.deepEqual(sizes(), Array(64).fill(100));
  const loop = async () => {
    for (const data of range(10)) await service.pushToUser('nobody', { data });
  };
  await Promise.all(range(64).map(loop));
  assert.deepEqual(sizes(), Array(10).fill(64));
});

test('a lone call starts in its tick and context, and takes its own route', async (t) => {
  const [{ service, seen }, storage] = [await proxied(t), new AsyncLocalStorage()];
  const contexts = /** @type {unknown[]} */ ([]);
  const note = () => contexts.push(storage.getStore());
  subscribe('net.client.socket', note);
  const pushed = storage.run('caller', () => service.pushToUser('nobody', { data: 1 }));
  await setImmediate();
  unsubscribe('net.client.socket', note);
  assert.equal(contexts[0], 'caller');
  assert.equal((await pushed).outcome, 'offline');
  assert.deepEqual(
    seen.map(({ path }) => path),
    ['/v1/users/nobody/push'],
  );
});

test('calls of different ticks gather behind a request, and do not wait for its end', async (t) => {
  const { opened, open } = gate();
  const { service, seen, arrivals } = await proxied(t, async (request) => {
    if (request === seen[0]) await opened;
    return request.forward();
  });
  const slow = burst(service, 'nobody', 2);
  await once(arrivals, 'request');
  const later = [];
  const began = performance.now();
  for (const data of range(500)) {
    later.push(service.pushToUser('nobody', { data }));
    await setImmediate();
  }
  // A call is held for 5 ms at most, so a slow loop starts a request in each such period.
  const endedHolds = (performance.now() - began) / 5;
  assert.deepEqual(outcomes(await Promise.all(later)), ['offline']);
  assert.ok(seen.length - endedHolds < 250, `${seen.length} requests, ${endedHolds} periods`);
  open();
  assert.deepEqual(outcomes(await slow), ['offline']);
});

test('results and errors equal those of lone calls', async (t) => {
  const [{ service, sizes }, { user, connection }] = [await proxied(t), await connect(t)];
  const options = (/** @type {string} */ idempotencyKey) => ({ ...CACHED, idempotencyKey });
  await service.pushToUser(user, { data: 'first' }, options('used'));
  const calls = [
    () => service.pushToUser(user, { data: { a: '"🙂' }, event: 'e' }, options('clé 🙂')),
    () => service.pushToUser(user, { data: Uint8Array.of(0, 255) }, options('bytes')),
    () => service.pushToUser(user, { data: null, except: [connection] }, options('except')),
    () => service.pushToConnection(connection, { data: 1 }, options('connection')),
    () => service.pushToConnection('no such', { data: 1 }, CACHED),
    () => service.pushToUser('a/../b "🙂"', { data: 1 }, CACHED),
    () => service.pushToUser(/** @type {any} */ (42), { data: 1 }, CACHED),
    () => service.pushToUser('long'.repeat(100), { data: 1 }, CACHED),
    () => service.pushToUser(user, { data: 1, except: ['wrong'] }, CACHED),
    () => service.pushToUser(user, { data: undefined, event: 'e' }, CACHED),
    () => service.pushToUser(user, { data: 1 }, options('long'.repeat(100))),
    () => service.pushToUser(user, { data: 'second' }, options('used')),
  ];
  const settle = (/** @type {() => Promise<any>} */ call) =>
    call().catch((error) => ({ ...error, message: error.message, isOwn: error instanceof SwitchboardError }));
  const comparable = (/** @type {unknown} */ value) => JSON.stringify(value).replace(/revision\W+\d+/gi, '');
  sizes();
  const gathered = await Promise.all(calls.map(settle));
  assert.deepEqual(sizes(), [calls.length]);
  for (const [index, call] of calls.entries())
    assert.equal(comparable(gathered[index]), comparable(await settle(call)));
  assert.deepEqual(
    gathered.map((one) => one.outcome ?? one.status),
    [...Array(4).fill('delivered'), ...Array(3).fill('offline'), ...Array(4).fill(400), 422],
  );
});

test('data arrives as from a lone call', async (t) => {
  const [{ service }, client] = [await proxied(t), await connect(t)];
  const values = [{ z: 1, a: 1e21 }, 'half an emoji: \ud83d', JSON.parse('['.repeat(200) + ']'.repeat(200))];
  for (const data of values) {
    await Promise.all([0, 1].map(() => service.pushToUser(client.user, { data }, CACHED)));
    assert.equal(JSON.stringify(await client.data(2)), JSON.stringify([data, data]));
  }
});

test('a malformed push fails alone, and gathering goes on', async (t) => {
  const [{ service, sizes }, client] = [await proxied(t), await connect(t)];
  const malformed = service.pushToUser(client.user, { data: 1, ttlMs: -1 }, CACHED);
  const [results] = await Promise.all([
    burst(service, client.user, 5),
    assert.rejects(malformed, { code: 'bad_request', status: 400, message: /^ttl_ms/ }),
  ]);
  assert.deepEqual([outcomes(results), sizes()], [['delivered'], [6, 1, 1, 1, 1, 1, 1]]);
  await burst(service, client.user, 5);
  assert.deepEqual(sizes(), [5]);
  await assertOnce(client, 5, 5);
});

test('pushes that wait for different things do not share a request', async (t) => {
  const { service, sizes } = await proxied(t);
  /** @type {(push: object, options?: object) => () => Promise<unknown>} */
  const toUser = (push, options) => () => service.pushToUser('nobody', { data: 1, ...push }, options);
  const alone = [
    toUser({ ack: 'client' }),
    toUser({ timeoutMs: 2001 }),
    toUser({ data: 'x'.repeat(8192) }),
    toUser({ data: undefined }),
    toUser({}, { deadlineMs: 2400 }),
    toUser({}, { idempotencyKey: ' padded ' }),
    () => service.pushToTopic('nowhere', { data: 1, ack: 'none', ratePerS: 10 }),
    () => service.broadcast({ data: 1, devices: ['none'] }),
  ];
  const apart = [
    toUser({}),
    toUser({ ack: 'none' }),
    toUser({ timeoutMs: 1000 }),
    toUser({ store: true }),
    toUser({}, CACHED),
    toUser({}, { deadlineMs: patienceMs - 1 }),
    () => service.pushToTopic('nowhere', { data: 1 }),
    () => service.pushToTopic('elsewhere', { data: 1 }),
    () => service.pushToTopic(randomUUID(), { data: 1, store: false }),
  ];
  await Promise.allSettled([...alone, ...apart].flatMap((call) => [call(), call()]));
  assert.deepEqual(sizes().sort(), [...Array(2 * alone.length).fill(1), ...Array(apart.length).fill(2)]);
});

test('after a lost response each message is written once, and nobody counts as offline', async (t) => {
  const { service, sizes } = await proxied(t, async ({ size, forward }) => {
    const answer = await forward();
    return size > 1 ? { status: 502, body: 'Bad Gateway' } : answer;
  });
  const client = await connect(t);
  const [results, absent] = await Promise.all([burst(service, client.user, 20), burst(service, 'nobody', 1)]);
  assert.deepEqual([outcomes(results), outcomes(absent)], [['delivered'], ['unknown']]);
  assert.deepEqual(sizes(), [21, ...Array(21).fill(1)]);
  await assertOnce(client, 20);
});

test('calls go on to the next address, and an unsent request loses nothing', async (t) => {
  const deaf = http.createServer().listen(0, '127.0.0.1');
  await once(deaf, 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (deaf.address());
  const { url, sizes } = await proxied(t);
  await once(deaf.close(), 'close');
  const service = new Service({ apis: [`http://127.0.0.1:${port}`, url], attemptMs: patienceMs });
  t.after(() => service.close());
  for (const expected of [[1, 1, 1], [3]])
    assert.deepEqual([outcomes(await burst(service, 'nobody', 3)), sizes()], [['offline'], expected]);
});

test('an item beyond the rate limit is repeated alone, after the pause of the API', async (t) => {
  const error = { code: 'rate_limited', message: 'too many requests', temporary: true };
  const { service, sizes } = await proxied(t, async ({ size, forward }) => {
    const answer = await forward();
    if (size === 1) return answer;
    const lines = answer.body.trim().split('\n').map((line) => JSON.parse(line));
    const limited = lines.map((line) => JSON.stringify(line.index === 0 ? { index: 0, error, status: 429 } : line));
    return { status: 200, body: `${limited.join('\n')}\n` };
  });
  const began = performance.now();
  assert.deepEqual([outcomes(await burst(service, 'nobody', 3)), sizes()], [['offline'], [3, 1]]);
  assert.ok(performance.now() - began > 990);
});

test('a silent process ends each call at its deadline', async (t) => {
  const { service, sizes } = await proxied(t, () => new Promise(() => {}));
  const push = () => service.pushToUser('nobody', { data: 1, timeoutMs: 100 }, { deadlineMs: 900 });
  const began = performance.now();
  assert.deepEqual([outcomes(await Promise.all([push(), push()])), sizes()[0]], [['unknown'], 2]);
  assert.ok(performance.now() - began > 990 && performance.now() - began < patienceMs);
});

test('a signal ends only its call, and the last one ends the request', async (t) => {
  let answers = gate();
  const { service, sizes, arrivals } = await proxied(t, ({ forward }) => answers.opened.then(() => forward()));
  const client = await connect(t);
  const aborted = (/** @type {unknown} */ data, /** @type {AbortSignal} */ signal) =>
    assert.rejects(service.pushToUser(client.user, { data }, { ...CACHED, signal }), (why) => why === signal.reason);
  const [early, late, all] = [new AbortController(), new AbortController(), new AbortController()];
  const [unsent, sent] = [aborted('unsent', early.signal), aborted(0, late.signal)];
  const others = burst(service, client.user, 2);
  early.abort();
  await Promise.all([unsent, once(arrivals, 'request')]);
  late.abort();
  await sent;
  answers.open();
  assert.deepEqual([outcomes(await others), sizes()], [['delivered'], [3]]);
  await assertOnce(client, 1, 2);

  answers = gate();
  const both = [aborted(1, all.signal), aborted(2, all.signal)];
  const [response] = await once(arrivals, 'request');
  all.abort();
  await Promise.all([...both, once(response, 'close')]);
});

test('stored pushes share a request, and are stored once and in order', async (t) => {
  const [{ service, sizes }, user] = [await proxied(t), randomUUID()];
  const rule = { method: 'PUT', body: JSON.stringify({ users: [user] }) };
  assert.equal((await fetch(`${API}/v1/message-rules/gathered`, rule)).status, 200);
  const direct = new Service({ apis: API, deadlineMs: patienceMs });
  t.after(() => direct.close());
  const push = (/** @type {Service} */ by, /** @type {number} */ data) =>
    by.pushToUser(user, { data, store: true }, { idempotencyKey: `${data}` });
  await push(direct, 0);
  const results = await Promise.all(range(20).map((data) => push(service, data)));
  assert.deepEqual(sizes(), [20]);
  assert.deepEqual(
    (await direct.userMessages(user)).messages.map(({ position, data }) => [position, data, true]),
    results.map(({ position, offline }, data) => [position, data, offline]),
  );
});

test('a limit of items makes the requests smaller', async (t) => {
  const [{ service, sizes }, client] = [await proxied(t, ({ forward }) => forward(LIMITED_API)), await connect(t)];
  for (const expected of [[12], [6, 6], [3, 3, 3, 3]]) {
    assert.deepEqual(outcomes(await burst(service, client.user, 12)), ['delivered']);
    assert.deepEqual(
      sizes().filter((size) => size > 1),
      expected,
    );
  }
  await assertOnce(client, 12, 12, 12);
});

test('a proxy that forbids the route gets single requests', async (t) => {
  const forbidden = { status: 403, body: 'Forbidden' };
  const { service, sizes } = await proxied(t, ({ size, forward }) => (size > 1 ? forbidden : forward()));
  for (const expected of [
    [2, 1, 1],
    [1, 1],
  ])
    assert.deepEqual([outcomes(await burst(service, 'nobody', 2)), sizes()], [['offline'], expected]);
});

test('a call returns before the others have their results, and only those go again', async (t) => {
  const { service, arrivals, seen, sizes } = await proxied(t, ({ size, forward }) =>
    size > 1 ? new Promise(() => {}) : forward(),
  );
  const client = await connect(t);
  const calls = range(3).map((data) => service.pushToUser(client.user, { data }, CACHED));
  const [response] = await once(arrivals, 'request');
  const lines = (await seen[0]?.forward())?.body.split('\n') ?? [];

  response.write(`${lines[2]}\n${lines[0]?.slice(0, 9)}`);
  assert.equal((await calls[2])?.outcome, 'delivered');
  response.write(`${lines[0]?.slice(9)}\n`);
  assert.equal((await calls[0])?.outcome, 'delivered');
  response.destroy();

  assert.equal((await calls[1])?.outcome, 'delivered');
  assert.deepEqual(sizes(), [3, 1]);
  await assertOnce(client, 3);
});
