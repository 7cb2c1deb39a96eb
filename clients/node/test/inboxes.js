/** Stored messages: confirmations, reads backwards, and the deletion of one message. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { LIMIT, service } from './testbed.js';

/**
 * Sets a rule for a new name, which is that of a user, a topic and the rule.
 * @param {import('node:test').TestContext} t
 */
async function storedName(t) {
  const name = randomUUID();
  t.after(() => service.deleteMessageRule(name));
  await service.setMessageRule(name, { users: [name], topics: [name], bytes: 8 << 20 });
  return name;
}

/** @param {import('switchboard-service').Messages} read */
function events({ messages }) {
  return messages.map(({ event }) => event).join('');
}

test('an inbox reports its unconfirmed messages, and takes a position or an ID', LIMIT, async (t) => {
  const user = await storedName(t);
  assert.equal((await service.setMessageRule(user, { unconfirmedAfterMs: 500 })).unconfirmedAfterMs, 1000);
  assert.equal((await service.setMessageRule(user, { count: 9 })).unconfirmedAfterMs, 1000);

  const watch = await service.watch({ types: ['inbox.unconfirmed'], user });
  const { position } = await service.pushToUser(user, { event: 'a', data: 1, store: true });
  for await (const event of watch) {
    assert(event.type === 'inbox.unconfirmed');
    assert.deepEqual([event.user, event.position, event.count], [user, position, 1]);
    break;
  }
  assert(!('unconfirmedAfterMs' in (await service.setMessageRule(user, { unconfirmedAfterMs: 0 }))));

  await service.pushToUser(user, { event: 'b', data: 1, store: true });
  assert.equal((await service.userMessages(user, { last: 0 })).unconfirmed, 2);
  assert.deepEqual(await service.confirmUserMessages(user, `${position}`), { confirmed: position, unconfirmed: 1 });

  const rest = await service.userMessages(user, { since: 'confirmed' });
  assert.deepEqual([events(rest), rest.confirmed, rest.unconfirmed], ['b', position, 1]);
  const id = `${rest.messages[0]?.id}`;
  assert.deepEqual(await service.confirmUserMessages(user, id), { confirmed: rest.position, unconfirmed: 0 });

  assert.equal(await service.deleteUserMessage(user, id), true);
  assert.equal(events(await service.userMessages(user)), 'a');
});

test('a read backwards joins its pages, and passes a deleted message', LIMIT, async (t) => {
  const topic = await storedName(t);
  // A page has room for two of these messages.
  for (const event of 'abcdef') await service.pushToTopic(topic, { event, data: 'x'.repeat(400_000) });
  const { position: before } = await service.topicMessages(topic, { last: 0 });

  const newer = await service.topicMessages(topic, { before, limit: 3 });
  assert.deepEqual([events(newer), newer.more, newer.recovered, 'confirmed' in newer], ['cde', true, true, false]);
  const older = await service.topicMessages(topic, { before: newer.position, last: 3 });
  assert.deepEqual([events(older), older.more], ['ab', false]);
  await assert.rejects(service.topicMessages(topic, { before, since: before }), { code: 'bad_request' });

  for (const missing of /** @type {string[]} */ (['', undefined, null])) {
    await assert.rejects(service.deleteTopicMessage(topic, missing), TypeError);
    await assert.rejects(service.deleteUserMessage(topic, missing), TypeError);
  }
  for (const dots of ['.', '..']) await assert.rejects(service.deleteTopicMessage(topic, dots), { code: 'bad_request' });
  assert.equal(await service.deleteTopicMessage(topic, newer.position), true);

  const all = await service.topicMessages(topic, { before });
  assert.deepEqual([events(all), all.more, all.recovered], ['abde', false, true]);
  assert.equal(await service.deleteTopicMessage(topic, newer.position), false);
});
