/** Registry on the session stream: what the black-box suite can't see from outside. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { LIMIT, PATIENCE_MS, addClient, apis, connectClient, eventually } from './testbed.js';
import { openRegistry, openRelay, range, service, untilOutcome } from './testbed.js';

const patient = { deadlineMs: PATIENCE_MS };

test('a required registry starts at its first use, and close lets the process end', LIMIT, async () => {
  const script = `
    const { Registry } = require('switchboard-service');
    const hasWs = () => Object.keys(require.cache).some((path) => path.includes('/ws/'));
    new Registry({ apis: process.argv[1] });
    const registry = new Registry({ apis: process.argv[1], leaseMs: 60000 });
    setImmediate(async () => {
      console.log(hasWs(), registry.session);
      console.log(await registry.ready(), hasWs(), /^s-\\d+$/.test(registry.session));
      await registry.close();
    });`;
  const options = { cwd: import.meta.dirname, timeout: PATIENCE_MS };
  const { stdout } = await promisify(execFile)('node', ['--input-type=commonjs', '-e', script, `${apis}`], options);
  assert.equal(stdout, 'false undefined\ntrue true true\n');
});

test('the service reaches lists of topics, and a session', LIMIT, async (t) => {
  /** @type {unknown[]} */
  const messages = [];
  const { registry } = openRegistry(t, { onMessage: ({ data }) => messages.push(data) });
  const ann = await connectClient(registry, 'ann', ['list:b', 'list:c']);
  const topics = ['list:a', 'list:b', 'list:c'];
  const options = { idempotencyKey: `${registry.session}` };
  await untilOutcome('delivered', () => service.pushToTopics(topics, { data: 1 }, options));
  assert.deepEqual(ann.messages.map(({ topic, data }) => [topic, data]), [['list:b', 1]]);
  const bytes = Buffer.from([0, 255]);
  await untilOutcome('delivered', () => service.pushToSession(`${registry.session}`, { data: bytes }));
  assert.deepEqual(messages[0], bytes);
  await untilOutcome('offline', () => service.pushToSession('s-999999999', { data: 1 }));
});

test('the JSON of a message has no trace context', LIMIT, async (t) => {
  const { messages } = await connectClient(openRegistry(t).registry, 'traced');
  const headers = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` };

  await eventually(async () => {
    await fetch(`${apis[0]}/v1/users/traced/push`, { method: 'POST', headers, body: '{"data":1}' });
    assert.deepEqual(messages[0]?.trace, headers);
  });

  assert.equal(JSON.stringify(messages[0]), '{"data":1}');
});

test('events agree with the state, may throw, and end at close', LIMIT, async (t) => {
  const relay = await openRelay(t);
  /** @type {string[]} */
  const states = [];
  const note = () => {
    states.push(registry.status().state);
    throw new Error('fault of the application');
  };
  const { registry } = openRegistry(t, { apis: relay.url, onClusterLost: note, onClusterRegained: note });
  await registry.ready();

  relay.refuses = true;
  relay.cut();
  await eventually(() => assert.equal(states.at(-1), 'disconnected'));
  relay.refuses = false;
  await eventually(() => assert.equal(states.at(-1), 'connected'));

  states.length = 0;
  await registry.close();
  assert.deepEqual([registry.status().state, registry.status().healthy, states], ['closed', false, []]);
});

test('a push with ack none waits for no write', LIMIT, async (t) => {
  const { registry } = openRegistry(t);
  await connectClient(registry, 'stuck', ['stuck'], { client: { push: () => new Promise(() => {}) } });

  const result = await untilOutcome('accepted', () => service.pushToTopic('stuck', { data: 1, ack: 'none' }));

  assert.deepEqual([result.delivered, result.failed], [1, 0]);
});

test('no push and no answer of a client breaks the stream', LIMIT, async (t) => {
  const { registry, log } = openRegistry(t);
  const huge = 'x'.repeat(5 * 2 ** 20);
  const client = { answerCall: () => huge, ask: async () => 1n };
  const bob = await connectClient(registry, 'bob', [], { client });
  const { session } = registry;
  for (const data of [huge, Buffer.alloc(2 ** 20), Buffer.alloc(33 * 2 ** 20)])
    await assert.rejects(registry.pushToUser('bob', { data }, patient), { code: 'too_large' });
  assert.equal(log.filter((line) => line.includes('too large')).length, 1);
  await assert.rejects(registry.pushToUser('bob', { data: 1, event: huge }, patient), { code: 'too_large' });
  await assert.rejects(registry.pushToUser('\ud800', { data: 1 }, patient), { code: 'bad_request' });
  await assert.rejects(registry.pushToUser('', { data: 1 }), TypeError);
  await assert.rejects(registry.pushToUser('bob', { data: 1n }), TypeError);

  assert.equal((await untilOutcome('error', () => service.call('bob', 'huge'))).error.code, 'too_large');
  const asked = await untilOutcome('delivered', () => service.pushToUser('bob', { data: 1, ack: 'client' }));
  assert.equal(asked.results[0].replyError, 'invalid');
  await untilOutcome('delivered', () => registry.pushToUser('bob', { data: 'still here' }));
  assert.deepEqual([bob.data().at(-1), registry.session], ['still here', session]);
});

test('a refused topic concerns no other one', LIMIT, async (t) => {
  const { registry, log } = openRegistry(t);
  const { registration } = await connectClient(registry, 'cy');
  for (const topic of ['', 'a\n', '\ud800', 'x'.repeat(201)])
    await assert.rejects(registry.join(registration, topic), /topic/);
  // Only the directory knows that this session is in no app. In an outage, the join succeeds first.
  const joins = [registry.join(registration, 'x'.repeat(129)), registry.join(registration, 'x'.repeat(128))];
  assert.equal(await joins[0]?.catch(() => true).then(() => joins[1]), true);
  await eventually(() => assert.match(log.join(), /x" is refused/));
  await eventually(async () => assert.equal((await service.topic('x'.repeat(128))).connections, 1));
  const left = registry.join(registration, 'brief');
  registry.leave(registration, 'brief');
  assert.equal(await left, false);
});

test('pushes wait for the cluster in a bounded queue, and keep their order', LIMIT, async (t) => {
  const dee = await connectClient(openRegistry(t).registry, 'dee');
  const relay = Object.assign(await openRelay(t), { refuses: true });
  const { registry, log } = openRegistry(t, { apis: relay.url });
  const large = () => registry.pushToUser('dee', { data: Buffer.alloc(12 * 2 ** 20) }, { deadlineMs: 1 });
  const reasons = (await Promise.all([large(), large(), large()])).map((result) => 'error' in result && result.error);
  assert.match(`${reasons}`, /deadline.*deadline.*queue of pushes is full/);

  const caller = new AbortController();
  const aborted = registry.pushToUser('dee', { data: 'aborted' }, { signal: caller.signal });
  const kept = range(1500).map((data) => registry.pushToUser('dee', { data, timeoutMs: PATIENCE_MS }));
  const brief = range(8500).map(() => registry.pushToUser('dee', { data: 'late' }, { deadlineMs: 1 }));
  caller.abort('enough');
  await assert.rejects(aborted, (reason) => reason === 'enough');
  const results = await Promise.all(brief);
  assert.deepEqual(new Set(results.map(({ outcome }) => outcome)), new Set(['unavailable']));
  assert.equal(results.filter((result) => 'error' in result && /full/.test(result.error.message)).length, 1);
  await eventually(() => assert.match(log.join(), /can't attach/));
  assert.equal(log.length, 2, log.join('\n'));

  relay.refuses = false;
  await Promise.all(kept);
  const sent = relay.frames.filter(({ type }) => type === 'push').map(({ body }) => body.data);
  assert.deepEqual([...new Set(sent)], range(1500));
  await eventually(() => assert.deepEqual(new Set(dee.data()), new Set(range(1500))));
  await eventually(() => assert.match(log.join(), /recovered/));
});

test('aborted pushes leave the queue long before their deadline', LIMIT, async (t) => {
  const relay = Object.assign(await openRelay(t), { refuses: true });
  const [{ registry }, caller] = [openRegistry(t, { apis: relay.url }), new AbortController()];
  const large = { data: Buffer.alloc(20 * 2 ** 20) };
  const aborted = registry.pushToUser('dee', large, { signal: caller.signal, deadlineMs: Infinity });
  caller.abort('enough');
  await assert.rejects(aborted, (reason) => reason === 'enough');
  await eventually(async () => {
    const result = await registry.pushToUser('dee', large, { deadlineMs: 1 });
    assert.match(`${'error' in result && result.error}`, /deadline/);
  });
});

test('a push whose response is lost is sent again, and written once', LIMIT, async (t) => {
  const eve = await connectClient(openRegistry(t).registry, 'eve');
  const relay = await openRelay(t);
  const { registry } = openRegistry(t, { apis: relay.url });
  await untilOutcome('offline', () => registry.pushToUser('nobody', { data: 0 }));
  relay.dropsAnswers = true;
  const lost = registry.pushToUser('eve', { data: 1 }, patient);
  assert.equal((await registry.pushToUser('nobody', { data: 1 }, { deadlineMs: 1 })).outcome, 'unknown');
  await eventually(() => assert.deepEqual(eve.data(), [1]));
  relay.cut();
  relay.dropsAnswers = false;
  await Promise.all([lost, registry.pushToUser('eve', { data: 2 }, patient)]);
  await eventually(() => assert.deepEqual(eve.data(), [1, 2]));
});

test('a new session has all of many topics before a client hears of missed pushes', LIMIT, async (t) => {
  const { registry, log } = openRegistry(t);
  /** @type {Promise<unknown>[]} */
  const reloads = [];
  const missed = () => reloads.push(service.topic('many:999').then(({ gateways }) => gateways.length));
  const fay = await connectClient(registry, 'fay', [], { client: { missed }, policy: 'newest_wins' });
  await Promise.all(range(1000).map((n) => registry.join(fay.registration, `many:${n}`)));
  const { session } = registry;
  const end = { method: 'DELETE', body: '{"fenced":true}' };
  await eventually(async () => assert.equal((await fetch(`${apis[0]}/v1/sessions/${session}`, end)).status, 204));
  await eventually(() => assert.ok(registry.session !== session && fay.registration.connection && reloads.length));
  assert.equal(await reloads.at(-1), 1);
  assert.equal((await service.user('fay')).connections[0]?.id, fay.registration.connection);
  assert.match(log.join(), new RegExp(`session ${session} has ended`));
});

test('sockets and topics that come and go in an outage never reach the directory', LIMIT, async (t) => {
  const relay = Object.assign(await openRelay(t), { refuses: true });
  const { registry } = openRegistry(t, { apis: relay.url });
  for (const n of range(300)) {
    const { registration } = addClient(registry, `churn-${n}`);
    const joined = registry.join(registration, `churn:${n}`);
    registry.unregister(registration);
    assert.equal(await joined, false);
  }
  const last = addClient(registry, 'churn-last');
  assert.equal(await registry.join(last.registration, 'churn:last'), true);
  assert.deepEqual([last.registration.connection, last.missed], [undefined, 0]);
  relay.refuses = false;
  await eventually(() => assert.ok(last.missed));
  const sent = relay.frames.flatMap(({ body }) => body?.ops ?? []).map((op) => `${op.op} ${op.user ?? op.topics}`);
  assert.deepEqual([...new Set(sent)], ['join churn:last', 'register churn-last']);
});

test('sockets with large metadata are registered in several batches', LIMIT, async (t) => {
  const relay = await openRelay(t);
  const { registry } = openRegistry(t, { apis: relay.url });
  const clients = range(100).map((n) => addClient(registry, `large-${n}`, { meta: { text: 'x'.repeat(4000) } }));
  for (const { registration } of clients) assert.ok(await registry.registered(registration));
  assert.ok(relay.frames.every((frame) => JSON.stringify(frame).length < 140_000));
});

test('close sends the open pushes, and takes no further ones', LIMIT, async (t) => {
  const gil = await connectClient(openRegistry(t).registry, 'gil');
  await untilOutcome('delivered', async () => {
    const { registry } = openRegistry(t);
    await connectClient(registry, 'hal');
    const farewell = registry.pushToUser('gil', { data: 'bye' });
    await registry.close();
    assert.equal((await registry.pushToUser('gil', { data: 'late' })).outcome, 'unavailable');
    assert.throws(() => addClient(registry, 'hal'), /closed/);
    return farewell;
  });
  assert.deepEqual(new Set(gil.data()), new Set(['bye']));
  await eventually(async () => assert.equal((await service.user('hal')).online, false));
});
