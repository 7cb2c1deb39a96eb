/** Unknown options, empty lists, and properties of the application. `API` is a cluster's URL. */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import * as library from 'switchboard-service';

// These calls are those of a program without types.
const { Registry, Service, TokenSigner, WebhookVerifier } = /** @type {any} */ (library);

const patienceMs = Number(process.env.PATIENCE) * 1000;
const [apis, secret] = [process.env.API, 'a secret with at least thirty-two bytes'];
const service = new Service({ apis, deadlineMs: patienceMs, attemptMs: patienceMs });
const signer = new TokenSigner({ secret });
const own = { apis, gateway: 'spelling', leaseMs: 60_000 };
const registry = new Registry(own);

after(() => Promise.all([service.close(), registry.close()]));

const OF_PUSHES = ['device', 'Devices', 'devcies', 'deviceId', 'exclude', 'excepts', 'ttl', 'ttl_ms', 'ttlSeconds'];
const IN_PUSH = [...OF_PUSHES, 'timeout', 'rate', 'ratePerSecond', 'stored', 'idempotencyKey', 'deadline'];
const BESIDE_PUSH = [...OF_PUSHES, 'devices', 'except', 'ttlMs', 'idempotency_key', 'deadline'];

/**
 * Calls that change or send something, with further options. Each has names that it must refuse.
 * @type {[(more: object) => unknown, string[]][]}
 */
const WRITES = [
  [(more) => service.pushToUser('a', { data: 1, ...more }), [...IN_PUSH, 'connection']],
  [(more) => service.pushToUsers(['a'], { data: 1, ...more }), [...IN_PUSH, 'ratePerS']],
  [(more) => service.pushToConnection('c-1-1', { data: 1, ...more }), IN_PUSH],
  [(more) => service.pushToTopic('t', { data: 1, ...more }), [...IN_PUSH, 'user', 'users']],
  [(more) => service.pushToTopics(['t'], { data: 1, ...more }), [...IN_PUSH, 'ratePerS']],
  [(more) => registry.pushToUser('a', { data: 1, ...more }), [...IN_PUSH, 'topic']],
  [(more) => registry.broadcast({ data: 1 }, more), [...BESIDE_PUSH, 'session']],
  [(more) => service.broadcast({ data: 1, ...more }), [...IN_PUSH, 'user', 'users', 'topic']],
  [(more) => service.pushBatch([{ user: 'a', data: 1, ...more }]), [...IN_PUSH, 'connections']],
  [(more) => service.pushToUser('a', { data: 1 }, more), [...BESIDE_PUSH, 'connection']],
  [(more) => service.pushToUsers(['a'], { data: 1 }, more), BESIDE_PUSH],
  [(more) => service.pushBatch([{ user: 'a', data: 1 }], more), BESIDE_PUSH],
  [(more) => service.call('a', 'e', 1, more), ['device', 'wait', 'timeout_ms', 'idempotencyKey', 'connection']],
  [(more) => service.callConnection('c-1-1', 'e', 1, more), ['timeout', 'waitMs', 'ttlMs']],
  [(more) => service.disconnect('a', more), ['device', 'exclude', 'connection', 'connectionId', 'timeout']],
  [(more) => service.subscribe('a', ['t'], more), ['device', 'devices', 'except', 'exclude', 'connection', 'ttl']],
  [(more) => service.unsubscribe('a', ['t'], more), ['device', 'devices', 'except']],
  [(more) => service.logout('a', more), ['issued_before', 'device', 'except']],
  [(more) => service.ban('banned', more), ['ttl', 'ttlMs', 'duration', 'expiresAt', 'untill', 'devices']],
  [(more) => service.unban('banned', more), ['until']],
  [(more) => service.setMessageRule('r', { topics: ['stored'], ...more }), ['age', 'age_s', 'ttl', 'user']],
  [(more) => service.setMemberRule('rooms', { topics: ['room:*'], ...more }), ['grace', 'grace_ms', 'users']],
  [(more) => signer.connection('a', more), ['ttl', 'ttlSecs', 'expiresIn', 'exp', 'devices', 'topic', 'maxConnections']],
  [(more) => signer.subscription('a', 't', more), ['ttl', 'expiresIn', 'app']],
];

/** Reads and settings, likewise. @type {typeof WRITES} */
const OTHERS = [
  [(more) => service.bans(more), ['users']],
  [(more) => service.user('a', more), ['min_revision', 'maxStale', 'consistancy']],
  [(more) => service.members('t', more), ['maxStale']],
  [(more) => service.watch(more), ['type', 'users', 'since', 'offlineAfter', 'topics']],
  [(more) => new TokenSigner({ secret, ...more }), ['aud', 'key_id', 'ttl', 'ttlMs']],
  [(more) => new Service({ apis, ...more }), ['apiKey', 'deadline']],
  [(more) => new WebhookVerifier('s', more), ['tolerance']],
  [(more) => new Registry({ ...own, gateway: 'other', ...more }).close(), ['onErorr', 'apiKey']],
  [(more) => registry.register('b', {}, more), ['devices', 'Policy', 'maxConnections']],
];

/**
 * @param {() => unknown} call
 * @param {string} text
 */
function refuses(call, text) {
  const isNamed = (/** @type {unknown} */ error) => error instanceof TypeError && error.message.includes(text);
  return assert.rejects(async () => call(), isNamed, `${text} in ${call}`);
}

test('a near miss is refused by its name', async () => {
  for (const [call, names] of [...WRITES, ...OTHERS]) {
    for (const name of names) await refuses(() => call({ [name]: 10 }), `\`${name}\``);
  }
  await refuses(() => service.disconnect('a', { device: 'kiosk' }), 'did you mean `devices`');
  await refuses(() => service.userMessages('a', { after: 'p' }), 'did you mean `since`');
  await refuses(() => service.deleteTopicMessages('t', { last: 1 }), '`last`');
});

test('a registry refuses the options of a custom gateway with a listener', async () => {
  for (const name of ['deliverUrl', 'deliver_url', 'deliverSecret', 'deliverBatches'])
    await refuses(() => new Registry({ ...own, [name]: 'http://127.0.0.1:1/' }), `option \`${name}\`: this argument can't`);
});

test('a value in place of the options is refused', async () => {
  for (const value of ['kiosk', ['kiosk']]) await refuses(() => service.disconnect('a', value), 'options');
  await refuses(() => signer.connection('a', 10), 'ttlMs');
});

test('a write refuses every unknown option with a value', async () => {
  for (const [call] of WRITES) {
    for (const value of ['a', [], null]) await refuses(() => call({ onlyFor: value }), '`onlyFor`');
  }
  assert.equal((await service.pushToUser('a', { data: 1, onlyFor: undefined })).outcome, 'offline');

  await refuses(() => service.deleteUserMessages('a', { id: 'm-1' }), '`id`');
  await refuses(() => service.broadcast({ data: 1, users: [] }), '`users`');
  await refuses(() => service.ban('a', { devices: [] }), '`devices`');
  await refuses(() => service.pushToUser('a', { data: 1 }, { devices: [] }), '`devices`');
  await refuses(() => service.pushToUser('a', { data: 1, devices: ['web', 'tv'] }, { devices: ['web'] }), '`devices`');
});

test('one object can be both arguments of a push', async () => {
  const both = { data: 1, devices: ['web'], ttlMs: 0, idempotencyKey: 'one object for both' };
  assert.equal((await service.pushToUser('a', both, both)).outcome, 'offline');
});

test('a rule that was read can be set again', async () => {
  const rule = await service.setMessageRule('r', { topics: ['stored'] });
  assert.equal((await service.setMessageRule('r', { ...rule, count: 5000 })).count, 5000);
  await refuses(() => service.setMessageRule('other', rule), '`name`');
});

test('reads and settings ignore the properties of the application', async () => {
  const extra = { id: 7, eventId: 1, reasonCode: 2, dataCenter: 3, traceId: 4, note: 5, ttl: undefined };
  for (const [call] of OTHERS) await call(extra);
});

test('an empty list does not stand for all', async () => {
  const push = { data: 1, devices: [] };
  const calls = [
    () => service.pushToUser('a', push),
    () => service.pushToUsers(['a'], push),
    () => service.pushToTopics(['t'], push),
    () => service.pushBatch([{ user: 'a', ...push }]),
    () => service.broadcast(push),
    () => service.call('a', 'e', 1, { devices: [] }),
    () => service.disconnect('a', { devices: [] }),
    () => registry.pushToTopic('t', push),
    () => registry.callConnection('c-1-1', 'e', 1, { devices: [] }),
  ];
  for (const call of calls) await refuses(call, 'devices: the list is empty');
  await refuses(() => service.watch({ types: [] }), 'types: the list is empty');

  assert.equal((await service.pushToUser('a', { data: 1, except: [] })).outcome, 'offline');
});

test('a time that JSON would write as null is refused', async () => {
  for (const until of [new Date(NaN), NaN, 60_000]) await refuses(() => service.ban('a', { until }), 'until');
  await refuses(() => service.setMessageRule('r', { topics: ['stored'], ageMs: NaN }), 'ageMs');
  const until = new Date('2100-01-31');
  assert.equal((await service.ban('banned', { until })).until, until.toISOString());
});

test('a user is an integer, or an object with a text of its own', async () => {
  const objectId = { toString: () => 'f00d' };
  const found = await service.users([7, 2n ** 64n, '7', objectId]);
  assert.deepEqual([7, 2n ** 64n, '7', objectId].map((id) => found.get(id).user), ['7', `${2n ** 64n}`, '7', 'f00d']);
  assert.deepEqual([...(await service.pushToUsers([7, objectId], { data: 1 })).keys()], [7, 'f00d']);
  for (const user of [2 ** 53, NaN, true, undefined, new Date(), Promise.resolve(7), Object.create(null)])
    await refuses(() => service.pushToUser(user, { data: 1 }), 'user: expected');
});

test('a signal ends a watch', async () => {
  for (const signal of [AbortSignal.abort(), AbortSignal.timeout(100)])
    for await (const event of await service.watch({ user: 'nobody', signal })) assert.fail(event);
});
