/** Mistakes of an application or its operator. Each has a clear message, and closes no socket. */
import assert from 'node:assert/strict';
import { PUSH_BYTES_MAX } from '../harness/cluster.js';
import { APP } from '../harness/testbed.js';
import { eventually, later, show } from '../harness/time.js';
import { CLOSE, assertClosed } from './control.js';

/** @import { Trial } from '../harness/trial.js' */

/** Words of which a message about each mistake has one. */
const WORDS = {
  size: /large|limit|bytes|size/i,
  topic: /topic/i,
  outage: /reach|unavailable|attach|no gateway|(cannot|can't|could not|failed to) connect/i,
};

/** Lines about one lasting failure. Each address of the cluster may have its own. */
const LINES_MAX = 3;

/** Payload that exceeds the largest frame of a stream. */
const HUGE_BYTES = 5_000_000;

/** @param {Trial} trial */
export async function limits(trial) {
  const server = await trial.testbed.server('single');
  const client = await trial.connect('single');
  const { user } = client;
  const refuses = async (/** @type {string} */ verb, /** @type {object} */ fields, /** @type {RegExp} */ words) => {
    const { error, outcome } = await client.command(verb, fields);
    assert(
      words.test(error ?? ''),
      `${verb} ${show(fields)} gives ${show({ error, outcome })}, and no error like ${words}`,
    );
  };
  for (const bytes of [PUSH_BYTES_MAX + 1, HUGE_BYTES])
    await refuses('push', { user, event: 'large', data: 'x'.repeat(bytes) }, WORDS.size);
  await refuses(
    'push',
    { user, event: 'large', data_b64: Buffer.alloc(PUSH_BYTES_MAX - 1000).toString('base64') },
    WORDS.size,
  );
  for (const topic of ['t'.repeat(129), 'ü'.repeat(65), 't'.repeat(5000), 'line\nbreak', ''])
    await refuses('join', { topic }, WORDS.topic);
  await refuses('push', { topic: 't'.repeat(129), event: 'long', data: 1 }, WORDS.topic);

  const nameless = trial.open(server, { user: 'u'.repeat(256), policy: 'oldest_wins' });
  await nameless.closed();
  assert(!nameless.find('welcome'), 'a user with a name of 256 bytes gets welcome');
  await assertClosed(trial.open(server, { user, max: 1 }), [CLOSE.limit], 'connection_limit');

  const topic = trial.name('room').padEnd(128, 't');
  await client.join(topic);
  await trial.pushes.deliver(client, { topic }, [client], { data: 'x'.repeat(PUSH_BYTES_MAX - 1000) });
  const ids = (await trial.service.connections(user)).map(({ id }) => id);
  assert.deepEqual(ids, [client.connection], `the mistakes have cost the session: ${client.name} is now ${show(ids)}`);
  assert(!client.find('push', 'large'), 'a payload above the limit arrives');
}

/** @param {Trial} trial */
export async function pattern(trial) {
  const { process } = await trial.testbed.server('single');
  const client = await trial.connect('single');
  for (const topic of ['room:*', 'hall:*']) {
    await client.join(topic);
    await trial.pushes.deliver(trial.service, { topic }, [client]);
  }

  const lines = () => process.log.split('\n').filter((line) => line.includes('pattern'));
  await eventually('the log says that a topic is no pattern', () => lines().length > 0);
  assert.equal(lines().length, 1, `the log has ${show(lines())}`);
}

/** @param {Trial} trial */
export async function unreachableCluster(trial) {
  const { relay } = trial.testbed;
  const service = trial.service.in(APP);
  await trial.testbed.retire(['tenant']);
  relay.cut();
  const server = await trial.testbed.server('tenant');
  const [client, topic] = [trial.open(server), trial.name('room')];
  const targets = [{ user: client.user }, { topic }];
  await client.welcome();
  await client.succeed('join', { topic });
  const lines = () =>
    server.process.log.split('\n').filter((line) => WORDS.outage.test(line) || line.includes(new URL(relay.url).host));
  await eventually(`the log has a line with ${relay.url} or like ${WORDS.outage}`, () => lines().length > 0);
  await eventually('the library has tried the cluster 6 times', () => relay.refusals >= 6);
  assert(lines().length <= LINES_MAX, `the log has ${lines().length} lines about ${relay.refusals} failed attempts`);

  const queued = later(client.command('push', { user: trial.name('nobody'), event: 'queued', data: null }));
  const newLines = server.followLog();
  const mendedAt = performance.now();
  relay.mend();
  await trial.pushes.recover(service, client, targets, mendedAt);
  await eventually('the log has a line about the recovery', () => newLines().length > 0);
  await queued;

  // This time the process loses a session that has a user and a topic.
  relay.cut();
  await service.lists(client.user, []);
  assert((await client.succeed('serve')).may, 'a socket with the policy multi is not served without a session');
  const offlineAt = performance.now();
  relay.mend();
  await trial.pushes.recover(service, client, targets, offlineAt);
}
