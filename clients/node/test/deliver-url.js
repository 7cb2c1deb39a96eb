/** Registry with a `deliverUrl`: topics, pushes, signatures and batches. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebhookVerifier } from 'switchboard-service';
import { LIMIT, PATIENCE_MS, addClient, connectClient, eventually, openRegistry, openRelay, range } from './testbed.js';
import { service, untilOutcome } from './testbed.js';

const SECRET = 'a secret with at least thirty-two bytes';

/**
 * Registry behind a listener that checks signatures if there is a secret.
 * @param {import('node:test').TestContext} t
 * @param {Partial<import('switchboard-service').RegistrySettings>} [settings]
 */
async function openServer(t, settings = {}) {
  const verifier = settings.deliverSecret && new WebhookVerifier(settings.deliverSecret);
  /** @type {any[]} */
  const bodies = [];
  const server = createServer(async (request, response) => {
    try {
      const raw = await buffer(request);
      const body = verifier ? verifier.verify(raw, request.headers) : JSON.parse(`${raw}`);
      bodies.push(body);
      response.end(JSON.stringify(await registry.deliver(body)));
    } catch {
      response.writeHead(401).end();
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const deliverUrl = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}/`;
  const { registry, log } = openRegistry(t, { deliverUrl, ...settings });
  return { registry, log, bodies, deliverUrl };
}

test('topics and pushes work, and bytes arrive in base64 as before', LIMIT, async (t) => {
  const { registry } = await openServer(t);
  const [ann, bob] = [await connectClient(registry, 'url-ann', ['url:a']), await connectClient(registry, 'url-bob')];
  await untilOutcome('delivered', () => registry.pushToTopic('url:a', { event: 'e', data: Buffer.from('hi') }));
  assert.equal(JSON.stringify(ann.messages[0]), '{"event":"e","topic":"url:a","data_b64":"aGk="}');
  await untilOutcome('delivered', () => registry.pushToConnection(`${bob.registration.connection}`, { data: 1 }));
  assert.equal(JSON.stringify(bob.messages[0]), '{"data":1}');
  await registry.deliver({ id: 'm-1', connections: [], data: null, missed: { topics: ['url:a'] } });
  assert.ok(ann.missed);
  registry.leave(ann.registration, 'url:a');
  await untilOutcome('offline', () => registry.pushToTopic('url:a', { data: 1 }));
});

test('a push to several topics reaches each subscriber once', LIMIT, async (t) => {
  const { registry } = await openServer(t);
  const both = await connectClient(registry, 'url-both', ['url:x', 'url:y']);
  const one = await connectClient(registry, 'url-one', ['url:y']);
  const options = { idempotencyKey: `${registry.session}` };
  const result = await untilOutcome('delivered', () => registry.pushToTopics(['url:x', 'url:y'], { data: 1 }, options));
  assert.equal(result.delivered, 2);
  assert.deepEqual([both, one].map(({ messages }) => messages.map(({ topic }) => topic)), [['url:x'], ['url:y']]);
});

test('requests are signed, and a batch is one request', LIMIT, async (t) => {
  const { registry, bodies, deliverUrl } = await openServer(t, { deliverSecret: SECRET, deliverBatches: true });
  const cy = await connectClient(registry, 'url-cy');
  await service.pushBatch(range(20).map((data) => ({ user: 'url-cy', data, timeoutMs: PATIENCE_MS })));
  await eventually(() => assert.deepEqual(cy.data(), range(20)));
  assert.equal(bodies.find(({ batch }) => batch)?.batch.length, 20);
  assert.equal((await fetch(deliverUrl, { method: 'POST', body: '{"id":"m-1","all":true,"data":1}' })).status, 401);
});

test('a registration that is late leaves the place to a newer socket', LIMIT, async (t) => {
  const relay = await openRelay(t);
  const [cutOff, other] = [await openServer(t, { apis: [relay.url] }), await openServer(t)];
  await cutOff.registry.ready();
  relay.refuses = true;
  relay.cut();

  /** @type {number[]} */
  const codes = [];
  const client = { close: (/** @type {number} */ code) => void codes.push(code) };
  addClient(cutOff.registry, 'url-charger', { policy: 'newest_wins', client });
  const newer = await connectClient(other.registry, 'url-charger', [], { policy: 'newest_wins', client });
  // Only time makes a registration late.
  await sleep(2500);
  relay.refuses = false;

  await eventually(() => assert.deepEqual(codes, [1013]));
  assert.ok(await other.registry.mayServe(newer.registration));
  await cutOff.registry.close();
});

test('the session outlasts requests that a balancer leads to a hanging gateway', LIMIT, async (t) => {
  const relay = await openRelay(t);
  const { registry } = await openServer(t, { apis: [relay.url], leaseMs: 10_000 });
  await connectClient(registry, 'url-early');
  const { session } = registry;

  relay.hangs = 4;
  relay.cut();
  const { registration } = await connectClient(registry, 'url-later', [], { policy: 'oldest_wins' });

  assert.ok(registration.connection);
  assert.deepEqual([relay.hangs, registry.session], [0, session]);
  await registry.close();
});

test('each push of a batch has the trace context of the headers', LIMIT, async (t) => {
  const { registry } = await openServer(t);
  const { registration, messages } = await connectClient(registry, 'url-traced');
  const trace = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`, tracestate: 'shop=7' };
  const batch = [1, 2].map((data) => ({ id: `m-${data}`, connections: [registration.connection], data }));

  await registry.deliver({ batch }, undefined, { ...trace, host: 'server' });

  assert.deepEqual(messages.map((message) => message.trace), [trace, trace]);
});

test('a client that works through a burst stays open until it stops', LIMIT, async (t) => {
  const { registry } = await openServer(t);
  /** @type {((isWritten: boolean) => void)[]} */
  const writes = [];
  const close = t.mock.fn();
  const push = () => new Promise((resolve) => writes.push(resolve));
  const { registration } = await connectClient(registry, 'url-burst', [], { client: { push, close } });

  let now = performance.now();
  const clock = t.mock.method(performance, 'now', () => now);
  const deliver = () => registry.deliver({ id: `m-${writes.length}`, connections: [registration.connection], data: 1 });
  const [first] = Array.from({ length: 1100 }, deliver);

  now += 2000;
  writes[0]?.(true);
  await first;
  deliver();
  assert.equal(close.mock.callCount(), 0);

  now += 2000;
  await deliver();
  clock.mock.restore();
  assert.deepEqual(close.mock.calls[0]?.arguments, [4130, 'slow_consumer']);
});

test('a payload or a reply that is too deep for JSON.stringify fails no other push of its batch', LIMIT, async (t) => {
  const { registry } = await openServer(t, { deliverBatches: true });
  const deep = JSON.parse(`${'['.repeat(30_000)}${']'.repeat(30_000)}`);
  // Some runtimes write any depth, but none writes a bigint.
  const ask = async (/** @type {{ data?: unknown }} */ { data }) => (data === deep ? [deep, 1n] : data);
  const echo = await connectClient(registry, 'url-echo', [], { client: { ask } });
  const { connection } = echo.registration;

  const batch = [deep, 1].map((data, index) => ({ id: `m-k-${index}`, connections: [connection], data, ack: 'client' }));
  assert.deepEqual(JSON.parse(JSON.stringify(await registry.deliver({ batch }))).batch, [
    { results: [{ connection, status: 'acked', reply_error: 'invalid' }] },
    { results: [{ connection, status: 'acked', reply: 1 }] },
  ]);
});

test('a second session with the same URL logs a warning', LIMIT, async (t) => {
  const { registry, deliverUrl } = await openServer(t);
  await registry.ready();
  const second = openRegistry(t, { deliverUrl });
  await second.registry.ready();
  assert.equal(second.log.filter((line) => line.includes('deliver_url')).length, 1, second.log.join('\n'));
});
