/** Member rules: the methods of a service, and odd rooms. */
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { connect, listen, openReadyServer } from './socket-io-testbed.js';
import { LIMIT, addClient, apis, connectClient, eventually, openRegistry, openService, range, service } from './testbed.js';

/** @import { TestContext } from 'node:test' */

/**
 * Sets a rule without a grace period, which ends with the test.
 * @param {TestContext} t
 * @param {string[]} topics
 */
function setRule(t, topics) {
  t.after(() => service.deleteMemberRule('rooms'));
  return service.setMemberRule('rooms', { topics, graceMs: 0 });
}

/**
 * @param {string} topic
 * @param {string[]} expected
 */
function listed(topic, expected) {
  return eventually(async () => {
    const { users, complete } = await service.topicUsers(topic);
    assert.deepEqual({ users, complete }, { users: expected, complete: true });
  });
}

/**
 * @param {TestContext} t
 * @param {import('node:http').RequestListener} handler
 */
function serve(t, handler) {
  const server = createServer(handler);
  t.after(() => server.close().closeAllConnections());
  return listen(server);
}

test('a service sets a rule, reads all pages, and watches from their revision', LIMIT, async (t) => {
  await assert.rejects(service.topicUsers('hall:1'), { code: 'conflict' });
  const rule = { name: 'rooms', topics: ['hall:*'], graceMs: 0 };
  assert.deepEqual(await setRule(t, rule.topics), rule);
  assert.deepEqual(await service.memberRules(), [rule]);

  const { registry } = openRegistry(t);
  const users = range(1001).map((number) => `guest-${number}`);
  await Promise.all(users.map((user) => registry.join(addClient(registry, user).registration, 'hall:1')));
  await listed('hall:1', users.sort());
  await eventually(async () => {
    assert.deepEqual((await service.userTopics('guest-7')).topics, [{ topic: 'hall:1', connections: 1, member: true }]);
  });

  const { revision } = await service.topicUsers('hall:1');
  await connectClient(registry, 'hall-ann', ['hall:2']);
  await connectClient(registry, 'hall-bob', ['hall:1']);
  for await (const event of await service.watch({ types: ['member.joined'], topic: 'hall:1', after: revision })) {
    assert.equal(event.type === 'member.joined' && event.user, 'hall-bob');
    break;
  }

  assert.equal(await service.deleteMemberRule('rooms'), true);
  assert.equal(await service.deleteMemberRule('rooms'), false);
});

test('a watch of topics starts with a lookup that a key with patterns may make', LIMIT, async (t) => {
  /** @type {string[]} */
  const paths = [];
  const api = await serve(t, async (request, response) => {
    paths.push(decodeURIComponent(`${request.url}`));
    const answer = await fetch(`${apis[0]}${request.url}`);
    response.writeHead(answer.status, { 'Content-Type': 'application/json' }).end(await answer.text());
  });
  // The first lookup of a service takes its route.
  const openReader = () => openService(t, { apis: [api], deadlineMs: LIMIT.timeout });

  await openReader().watch({ types: ['member.joined'], topic: 'acme:*' });
  await openReader().watch({ types: ['member.joined'], topic: 'acme:*', user: 'acme:ann' });
  assert.deepEqual([...new Set(paths)], ['/v1/topics/acme:-', '/v1/users/acme:ann']);
});

test('the adapter lists rooms of middlewares, numbers and namespaces, but no targeted ID', LIMIT, async (t) => {
  await setRule(t, ['*']);
  const { io, url } = await openReadyServer(t, { targeted: '*' });
  await connect(t, url, { user: 'io-ann', rooms: [7, '7'] });
  const [socket] = /** @type {any} */ (io.sockets.sockets.values());
  await listed('7', ['io-ann']);
  await listed(socket.id, []);

  socket.leave(7);
  await socket.join('lobby');
  await listed('lobby', ['io-ann']);
  await listed('7', ['io-ann']);

  socket.leaveAll();
  for (const topic of ['7', 'lobby']) await listed(topic, []);

  io.of('/chat').on('connection', (other) => other.join('lobby'));
  await connect(t, `${url}/chat`, { user: 'io-bob' });
  await listed('/chat#lobby', ['io-bob']);
});

test('a service takes a user out of a room that is not targeted', LIMIT, async (t) => {
  await setRule(t, ['porch']);
  const { io, url } = await openReadyServer(t);
  await connect(t, url, { user: 'io-cyd', rooms: ['porch', 'garden'] });
  const [socket] = /** @type {any} */ (io.sockets.sockets.values());
  await listed('porch', ['io-cyd']);

  await service.unsubscribe('io-cyd', ['porch', 'garden', socket.id]);
  assert.deepEqual([...socket.rooms], [socket.id]);
  await listed('porch', []);
});
