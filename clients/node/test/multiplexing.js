/** Lookups and pushes of services and emitters on the stream without a session. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Emitter } from 'switchboard-service/socket.io';
import { connect, listen, openReadyServer } from './socket-io-testbed.js';
import { LIMIT, PATIENCE_MS, apis, connectClient, eventually, openRegistry, openRelay } from './testbed.js';
import { openSecureCluster, openService, range, startProgram } from './testbed.js';

/**
 * @import { TestContext } from 'node:test'
 * @import { ClusterSettings, Service } from 'switchboard-service'
 * @typedef {(service: Service) => Promise<any>} Operation
 */

const [API = ''] = apis;
const PATIENT = { deadlineMs: PATIENCE_MS, attemptMs: PATIENCE_MS };
const STREAM = '/v1/sessions:stream?session=false';

/** Options of a push whose outcome is not `stale` after a late read on a busy machine. */
const CACHED = /** @type {const} */ ({ consistency: 'cached' });

/** @param {{ outcome: string }[]} results */
const outcomes = (results) => [...new Set(results.map(({ outcome }) => outcome))];

/**
 * Paths of the HTTP requests and handshakes that this process makes during an action.
 * @param {() => Promise<unknown>} action
 */
async function requestsOf(action) {
  /** @type {string[]} */
  const paths = [];
  const note = (/** @type {any} */ { request }) => paths.push(request.path);
  subscribe('http.client.request.start', note);
  await action().finally(() => unsubscribe('http.client.request.start', note));
  return paths;
}

/**
 * Service that has its stream.
 * @param {TestContext} t
 * @param {Partial<ClusterSettings>} [settings]
 */
async function openStreaming(t, settings) {
  const service = openService(t, { apis: API, ...PATIENT, ...settings });
  await eventually(async () => assert.deepEqual(await requestsOf(() => service.user('x').catch(() => {})), []));
  return service;
}

/**
 * Service with a stream behind a relay, and a client of a new user.
 * @param {TestContext} t
 */
async function openRelayed(t) {
  const user = randomUUID();
  const client = await connectClient(openRegistry(t).registry, user);
  const relay = await openRelay(t);
  const service = await openStreaming(t, { apis: relay.url });

  // A push then finds the client also with `CACHED`.
  assert.ok((await service.user(user)).online);
  const pushes = () => relay.frames.filter(({ type }) => type === 'push');
  const push = (/** @type {unknown} */ data, options = {}) =>
    service.pushToUser(user, { data, timeoutMs: PATIENCE_MS }, { ...CACHED, ...options });
  return { user, client, relay, service, pushes, push };
}

/**
 * Asserts that operations end on a stream as they do on their routes, and returns their results.
 * @param {TestContext} t
 * @param {Partial<ClusterSettings>} settings
 * @param {Operation[]} operations
 */
async function compareWithRoutes(t, settings, operations) {
  const streaming = await openStreaming(t, settings);
  const settle = (/** @type {Promise<any>} */ result) =>
    result.catch((error) => ({ ...error, name: error.name, message: error.message }));
  const comparable = (/** @type {unknown} */ result) =>
    JSON.stringify(result instanceof Map ? [...result] : (result ?? null)).replace(/revision\W+\d+|"m-[^"]+"/gi, '');

  /** @type {any[]} */
  let results = [];
  const requests = await requestsOf(async () => {
    results = await Promise.all(operations.map((operation) => settle(operation(streaming))));
  });

  for (const [index, operation] of operations.entries()) {
    // The first attempt of a service takes its route.
    const expected = await settle(operation(openService(t, { apis: API, ...PATIENT, ...settings })));
    assert.equal(comparable(results[index]), comparable(expected), `${operation}`);
  }
  // A busy cluster can answer 503, which leads to a new stream.
  return { results, requests: requests.filter((path) => path !== STREAM) };
}

/**
 * Runs a module in a new process, which has to end by itself. Returns its output.
 * @param {string} source
 */
async function runScript(source) {
  const flags = ['--input-type=module', '--eval', source];
  return (await promisify(execFile)(process.execPath, flags, { timeout: PATIENCE_MS })).stdout.trim();
}

/**
 * Proxy that passes requests on, and leaves each handshake to a function.
 * @param {TestContext} t
 * @param {(socket: import('node:stream').Duplex) => void} onUpgrade
 */
function openHttpProxy(t, onUpgrade) {
  const server = http.createServer((request, response) => {
    const { url: path, method, headers } = request;
    const passed = http.request(API, { path, method, headers }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    request.pipe(passed);
  });
  server.on('upgrade', (_, socket) => {
    t.after(() => socket.destroy());
    onUpgrade(socket.on('error', () => {}));
  });
  t.after(() => server.close().closeAllConnections());
  return listen(server);
}

test('results and errors on the stream equal those of the routes', LIMIT, async (t) => {
  const user = `a/../b "🙂" %2F ${randomUUID()}`;
  const topic = randomUUID();
  const { registry } = openRegistry(t, { onMessage() {} });
  await connectClient(registry, user, [topic], { meta: { snake_case: [1] } });
  const connection = `${(await openService(t, { apis: API, ...PATIENT }).user(user)).connections[0]?.id}`;
  const push = { data: { a: '"🙂' }, event: 'e', timeoutMs: PATIENCE_MS };
  const deep = JSON.parse('['.repeat(1000) + ']'.repeat(1000));

  const { results, requests } = await compareWithRoutes(t, {}, [
    (service) => service.user(user),
    (service) => service.user('..', { minRevision: 1 }),
    (service) => service.users([user, 7, '__proto__', user]),
    (service) => service.users([]),
    (service) => service.connection(connection),
    (service) => service.connection('c-0-0'),
    (service) => service.connection('no such'),
    (service) => service.topic(topic),
    (service) => service.topic(/** @type {any} */ (42)),
    (service) => service.user('long'.repeat(100)),
    (service) => service.user(''),
    (service) => service.user(user, { consistency: /** @type {any} */ ('"\\') }),
    (service) => service.user(user, { minRevision: NaN }),
    (service) => service.pushToUser(user, push, { ...CACHED, idempotencyKey: `clé 🙂 ${topic}` }),
    (service) => service.pushToUser(user, { ...push, data: Uint8Array.of(0, 255) }, CACHED),
    (service) => service.pushToUser(user, { ...push, data: deep }, CACHED),
    (service) => service.pushToUser(user, { data: NaN, except: [connection] }),
    (service) => service.pushToUser('nobody', push),
    (service) => service.pushToConnection(connection, push, CACHED),
    (service) => service.pushToTopic(topic, push, CACHED),
    (service) => service.pushToTopics([topic, 'other'], push, CACHED),
    (service) => service.pushToTopics([], push),
    (service) => service.pushToSession(`${registry.session}`, push, CACHED),
    (service) => service.pushToSession('s-0', push),
    (service) => service.pushToUser(user, { data: undefined, event: 'e' }),
    (service) => service.pushToUser(user, { data: 1, except: ['wrong'] }),
    (service) => service.pushToUser(user, push, { idempotencyKey: 'long'.repeat(100) }),
  ]);

  assert.deepEqual(requests, []);
  assert.deepEqual(results[0].connections[0].meta, { snake_case: [1] });
  const kinds = new Set(results.map((result) => result?.outcome ?? result?.status));
  assert.deepEqual(kinds, new Set([undefined, 400, 404, 'delivered', 'offline']));
});

test('what fits into no frame takes its route', LIMIT, async (t) => {
  /** @type {Operation[]} */
  const operations = [
    (service) => service.pushToUser('nobody', { data: '€'.repeat(6000) }),
    (service) => service.pushToUser('nobody', { data: 'half an emoji: \ud83d' }),
    (service) => service.pushToUser('nobody', { data: undefined }),
    (service) => service.pushToUser('nobody', { data: 1 }, { idempotencyKey: ' padded ' }),
    (service) => service.pushToTopics(/** @type {any} */ (undefined), { data: 1 }),
    (service) => service.users(['\ud83d']),
    (service) => service.users(range(500).map((number) => `${number}`.padEnd(40, '-'))),
  ];
  const { results, requests } = await compareWithRoutes(t, {}, [(service) => service.user('\ud83d'), ...operations]);

  assert.equal(results[0].name, 'URIError');
  assert.equal(requests.length, operations.length);
});

test('each frame has the rights and the app of its key, until that is revoked', LIMIT, async (t) => {
  const { api, ca, key: admin } = await openSecureCluster(t);
  /** @type {(method: string, path: string, body?: object) => Promise<any>} */
  const administer = async (method, path, body) => {
    const headers = { 'X-API-Key': admin.trim(), 'Content-Type': 'application/json' };
    const [response] = await once(https.request(api + path, { method, ca, headers }).end(JSON.stringify(body)), 'response');
    assert.ok(response.statusCode < 300, `${path}: ${response.statusCode}`);
    return response.statusCode === 204 ? response.resume() : json(response);
  };
  await eventually(() => administer('POST', '/v1/apps', { id: 'shop' }));
  const { key } = await administer('POST', '/v1/keys', { name: 'reader', roles: ['read'], users: ['acme:*'] });
  await connectClient(openRegistry(t, { apis: api, ca, key: admin }).registry, 'acme:1');

  const limited = await compareWithRoutes(t, { apis: api, ca, key }, [
    (service) => service.user('acme:1'),
    (service) => service.user('other'),
    (service) => service.users(['acme:1', 'other']),
    (service) => service.topic('acme:1'),
    (service) => service.pushToUser('acme:1', { data: 1 }),
  ]);
  assert.deepEqual(limited.results.map(({ online, status }) => online ?? status), [true, 403, 403, 403, 403]);

  // In the shared cluster, a broadcast would wait for the dead sessions of other tests.
  const inShop = await compareWithRoutes(t, { apis: api, ca, key: admin, app: 'shop' }, [
    (service) => service.user('acme:1'),
    (service) => service.broadcast({ data: 1 }),
  ]);
  assert.deepEqual(inShop.results.map(({ online, outcome }) => online ?? outcome), [false, 'offline']);
  assert.deepEqual([limited.requests, inShop.requests], [[], []]);

  const service = await openStreaming(t, { apis: api, ca, key });
  await administer('DELETE', '/v1/keys/reader');
  await eventually(() => assert.rejects(service.user('acme:1'), { code: 'unauthorized', status: 401 }));

  /** @type {any[]} */
  const errors = [];
  const emitter = new Emitter({ apis: api, ca, key, onError: (error) => void errors.push(error) });
  emitter.emit('refused');
  await emitter.close();
  assert.deepEqual(errors.map(({ code, body }) => [code, body.messages]), [['unauthorized', 1]]);
});

test('a burst beyond the limit of open requests makes no HTTP request', LIMIT, async (t) => {
  const service = await openStreaming(t, { apis: (await openRelay(t)).url });
  const names = range(20_000).map((number) => `burst-${number}`);

  const requests = await requestsOf(async () => {
    const pushes = names.slice(0, 64).map((name) => service.pushToUser(name, { data: 1 }));
    const users = await Promise.all(names.map((name) => service.user(name, CACHED)));
    assert.deepEqual(users.map(({ user }) => user), names);
    assert.deepEqual(outcomes(await Promise.all(pushes)), ['offline']);
  });

  assert.deepEqual(requests, []);
  assert.match(await (await fetch(`${API}/metrics`)).text(), /^switchboard_service_streams\S* [1-9]/m);
});

test('a push that waits for its client delays no other operation', LIMIT, async (t) => {
  const { service, push } = await openRelayed(t);
  const user = randomUUID();
  /** @type {((reply: unknown) => void)[]} */
  const replies = [];
  const ask = () => new Promise((resolve) => replies.push(resolve));
  await connectClient(openRegistry(t).registry, user, [], { client: { ask } });

  const slow = service.pushToUser(user, { data: 1, ack: 'client', timeoutMs: PATIENCE_MS });
  await eventually(() => assert.equal(replies.length, 1));
  assert.deepEqual([(await push(1)).outcome, (await service.user(user)).online], ['delivered', true]);

  replies[0]?.('late');
  assert.equal(/** @type {any} */ (await slow).results[0].reply, 'late');
});

test('a signal or a deadline ends only its operation, which is not written later', LIMIT, async (t) => {
  const { user, relay, service, pushes, push } = await openRelayed(t);
  const early = new AbortController();
  const late = new AbortController();
  const release = relay.hold();

  const unsent = assert.rejects(push('unsent', { signal: early.signal }), (why) => why === early.signal.reason);
  const sent = assert.rejects(push('sent', { signal: late.signal }), (why) => why === late.signal.reason);
  const expired = service.pushToUser(user, { data: 'expired' }, { deadlineMs: 1 });
  const patient = push('patient');
  early.abort();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);

  await Promise.all([unsent, eventually(() => assert.equal(pushes().length, 2))]);
  late.abort();
  await sent;
  assert.equal((await expired).outcome, 'unavailable');
  await assert.rejects(service.user(user, { deadlineMs: 50 }), { code: 'unavailable' });

  release();
  assert.equal((await patient).outcome, 'delivered');
  assert.deepEqual(pushes().map(({ body }) => body.data), ['sent', 'patient']);
});

test('after a cut each push arrives once, and nobody counts as offline', LIMIT, async (t) => {
  const { client, relay, service, pushes, push } = await openRelayed(t);

  relay.dropsAnswers = true;
  const absent = service.pushToUser('nobody', { data: 1 });
  const results = Promise.all(range(50).map((data) => push(data)));
  const lookup = service.user('nobody');
  await eventually(() => assert.deepEqual([client.messages.length, pushes().length], [50, 51]));
  relay.cut();
  relay.dropsAnswers = false;

  assert.deepEqual(outcomes(await results), ['delivered']);
  assert.deepEqual([(await absent).outcome, (await lookup).online], ['unknown', false]);
  await push(50);
  assert.deepEqual(client.data().map(Number).sort((one, other) => one - other), range(51));
});

test('a close ends the stream, and the service still works', LIMIT, async (t) => {
  const { service, user } = await openRelayed(t);

  service.close();
  assert.deepEqual(await requestsOf(() => service.user(user)), [`/v1/users/${user}`]);
  assert.deepEqual(await requestsOf(() => service.user(user)), [STREAM]);
});

for (const ending of ['drained', 'stopped']) {
  test(`no operation fails and no emit is lost when the gateway is ${ending}`, LIMIT, async (t) => {
    const { addresses } = await startProgram(t, 'dev --ports=auto --directories=1 --gateways=1 --lease=60s');
    const listeners = ['clients', 'api', 'peer'].map((name) => `--listen-${name}=127.0.0.1:0`).join(' ');
    const flags = `gateway --cluster=dev --id=leaving --directory=${addresses.directories[0].peer} --lease=60s ${listeners}`;
    const gateway = await startProgram(t, flags);
    const leaving = `http://${gateway.addresses.api}`;
    const staying = await openRelay(t, `http://${addresses.gateways[0].api}`);
    await eventually(async () => assert.ok((await fetch(`${leaving}/readyz`)).ok));

    const home = { apis: `http://${addresses.gateways[0].api}` };
    const { registry } = openRegistry(t, home);
    const client = await connectClient(registry, 'alice');
    const server = await openReadyServer(t, home);
    const socket = await connect(t, server.url);
    const service = await openStreaming(t, { apis: [leaving, staying.url] });
    const emitter = new Emitter({ apis: [leaving, staying.url] });

    let pushes = 0;
    let emits = 0;
    const hasMoved = () => ['independent', 'sessions_of'].every((word) => staying.frames.some((frame) => frame[word] ?? frame.body?.[word]));
    const call = async () => {
      while (!hasMoved()) {
        assert.ok((await service.user('alice')).online);
        const result = await service.pushToUser('alice', { data: pushes++, timeoutMs: PATIENCE_MS });
        assert.match(result.outcome, /delivered|stale/);
      }
    };
    const emit = async () => {
      for (; !hasMoved(); await nextTurn()) {
        if (emitter.status().queuedMessages < 16) emitter.emit('n', emits++);
      }
    };
    const end = async () => {
      await eventually(() => assert.ok(socket.events.length > 0));
      if (ending === 'stopped') gateway.child.kill();
      else assert.ok((await fetch(`${leaving}/v1/gateways/leaving/drain`, { method: 'POST' })).ok);
    };
    await Promise.all([...range(8).map(call), emit(), end()]);
    await emitter.close();

    assert.deepEqual(client.data().map(Number).sort((one, other) => one - other), range(pushes));
    await socket.got(range(emits).map((number) => ['n', number]));
    await Promise.all([registry.close(), server.io.close()]);
  });
}

test('behind a proxy that refuses or ignores handshakes, everything takes its route', LIMIT, async (t) => {
  /** @type {((socket: import('node:stream').Duplex) => void)[]} */
  const answers = [(socket) => socket.end('HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n'), () => {}];

  for (const answer of answers) {
    const service = openService(t, { apis: await openHttpProxy(t, answer), ...PATIENT });
    const requests = await requestsOf(async () => {
      const results = await Promise.all(range(8).map((data) => service.pushToUser('nobody', { data })));
      assert.deepEqual([outcomes(results), (await service.user('nobody')).online], [['offline'], false]);
    });

    assert.ok(requests.includes(STREAM));
    // The proxy runs in this process, so each push counts twice.
    assert.equal(requests.filter((path) => path === '/v1/users/nobody/push').length, 2 * 8);
  }
});

test('a push has the trace context of its caller', LIMIT, async (t) => {
  const { client, pushes, push } = await openRelayed(t);
  const traceId = randomUUID().replaceAll('-', '');
  const spanContext = { traceId, spanId: '00f067aa0ba902b7', traceFlags: 1, traceState: { serialize: () => 'a=1' } };
  const values = new Map([[Symbol.for('OpenTelemetry Context Key SPAN'), { spanContext: () => spanContext }]]);
  const api = Symbol.for('opentelemetry.js.api.1');

  Reflect.set(globalThis, api, { context: { active: () => ({ getValue: values.get.bind(values) }) } });
  t.after(() => Reflect.deleteProperty(globalThis, api));
  const traced = push(0);
  values.clear();
  await Promise.all([traced, push(1)]);

  const trace = { traceparent: `00-${traceId}-00f067aa0ba902b7-01`, tracestate: 'a=1' };
  assert.deepEqual(pushes().map(({ traceparent }) => traceparent), [trace.traceparent, undefined]);
  assert.deepEqual(client.messages.find(({ data }) => data === 0)?.trace, trace);
});

test('a script loads no WebSocket for one call, and has nothing open after many', LIMIT, async () => {
  const output = await runScript(`
    import { createRequire } from 'node:module';
    import { Service } from 'switchboard-service';
    const hasWs = () => Object.keys(createRequire(process.cwd() + '/').cache).some((path) => path.includes('/ws/'));
    const service = new Service(${JSON.stringify({ apis: API, ...PATIENT })});

    await service.user('first');
    const loadedWs = [hasWs()];
    for (let round = 0; round < 3; round++) await Promise.all(['a', 'b'].map((user) => service.user(user)));
    await new Promise(setImmediate);
    const open = process.getActiveResourcesInfo().filter((kind) => /TCP|Timeout/.test(kind));
    console.log(JSON.stringify([...loadedWs, hasWs(), open]));`);

  assert.deepEqual(JSON.parse(output), [false, true, []]);
});

test('a script with an emitter ends by itself, and loses nothing', LIMIT, async (t) => {
  const rooms = range(2).map(() => `t:${randomUUID()}`);
  const { got } = await connect(t, (await openReadyServer(t)).url, { rooms });
  const relay = await openRelay(t);

  const output = await runScript(`
    import { Emitter } from 'switchboard-service/socket.io-emitter';
    const emitter = new Emitter({ apis: '${relay.url}', targeted: 't:*' });
    for (let number = 0; number < 500; number++) emitter.to(${JSON.stringify(rooms)}[number % 2]).emit('n', number);

    emitter.flush().then(() => setImmediate(() => {
      console.log(JSON.stringify(process.getActiveResourcesInfo().filter((kind) => /TCP|Timeout/.test(kind))));
      emitter.to('${rooms[0]}').emit('n', 500);
    }));`);

  assert.equal(output, '[]');
  await got(range(501).map((number) => ['n', number]));
  assert.ok(relay.frames.length < 50 && relay.frames.every(({ independent }) => !independent));
});

test('an emitter without a stream reports the cause of its losses', LIMIT, async (t) => {
  const url = await openHttpProxy(t, (socket) => socket.end('HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n'));
  /** @type {unknown[]} */
  const errors = [];
  const emitter = new Emitter({ apis: url, onError: (error) => void errors.push(error) });

  emitter.emit('lost');
  await emitter.close();

  assert.match(errors.join(), /1 message for other servers may be lost: status 403/);
});
