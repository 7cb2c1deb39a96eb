/**
 * JSON that the cluster accepts and a parser may refuse. Such a payload passes, or fails alone with
 * a line in the log.
 */
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { PUSH_BYTES_MAX } from '../harness/cluster.js';
import { GatewayClient, withData } from '../harness/gateway-client.js';
import { eventually, show } from '../harness/time.js';
import { callByService } from './calls.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Largest data of a message that a client publishes. */
const PUBLISH_BYTES_MAX = 16_384;

/** Room for the other fields of a push, a call or an answer. */
const ENVELOPE_BYTES = 100;

const DATA_BYTES_MAX = PUSH_BYTES_MAX - ENVELOPE_BYTES;

/** Depths at and past the limits of serde, Python, Jackson, Node and Go. */
const DEPTHS = [127, 129, 900, 970, 990, 999, 1000, 1001, 1500, 3000, 8192, 9990, 9999, 10_000, 10_001, 30_000];

/** Numbers of digits at and past the limits of Jackson and Python. */
const DIGITS = [19, 20, 309, 1000, 1001, 4300, 4301, PUBLISH_BYTES_MAX, DATA_BYTES_MAX];

/** Texts that every library must pass on. */
const PLAIN = [
  '"\\u0000"',
  '{"\\u0000":"\\u001f\\u007f\u2028\uffff"}',
  '"\\ud800"',
  '{"\\udfff":"\\udc00\\ud800"}',
  '{"a":1,"a":2}',
  '{"__proto__":{"isPolluted":true},"constructor":{"prototype":1}}',
  '{"data":{"data_error":1},"reply":"\\\\","body":{"call":"\\",\\"body\\":"},"type":"release","seq":1}',
  '["]","}","[{\\"",""]',
  '[ 1 ,\n\t{ "a" : -0.5e-3 }\r\n]',
  '{"":""}',
  `"${'x'.repeat(PUBLISH_BYTES_MAX - 2)}"`,
  `"${'😀'.repeat(DATA_BYTES_MAX / 4 - 1)}"`,
  `[${'[],'.repeat(5000)}0]`,
];

const AWKWARD = [
  ...DEPTHS.map((depth) => `${'['.repeat(depth)}${']'.repeat(depth)}`),
  ...[1001, 10_001].map((depth) => `${'{"a":'.repeat(depth)}"]}\\""${'}'.repeat(depth)}`),
  ...DIGITS.map((digits) => '7'.repeat(digits)),
  ...[1001, 5000].map((digits) => `[0.${'3'.repeat(digits)}]`),
  ...['1e308', '1e309', '-1E+400', '1e-400', '1e2147483648', `[1e${'9'.repeat(1100)}]`],
  ...[50_000, 50_001].map((length) => `{"${'k'.repeat(length)}":1}`),
];

/** @param {Trial} trial */
export async function awkwardPayloads(trial) {
  const server = await trial.testbed.server('single');
  const [member, bystander] = [await trial.connect('single'), await trial.connect('single')];
  const topic = trial.name('room');
  await member.join(topic);
  const publisher = await GatewayClient.connect(trial, { publish: [topic] });
  const log = server.followLog();
  // A call ends with the stream on which it came.
  const openCall = await callByService(trial, bystander);
  const began = performance.now();

  const lost = [];
  for (const data of [...PLAIN, ...AWKWARD]) {
    const frames = [
      await pushed(trial, member, `/v1/users/${member.user}/push`, data),
      await pushed(trial, member, `/v1/topics/${topic}/push`, data),
      await called(trial, member, data),
    ];
    if (Buffer.byteLength(data) <= PUBLISH_BYTES_MAX) frames.push(await published(trial, publisher, member, topic, data));

    for (const frame of frames) {
      assert(!frame || isSame(frame.data, JSON.parse(data)), `${show(data)} arrives as ${show(frame?.data)}`);
      assert(frame || !PLAIN.includes(data), `${show(data)} is lost`);
      if (!frame) lost.push(data);
    }
    await replied(publisher, member, data);
  }
  await pastTheLimit(trial, member);

  bystander.send({ do: 'answer', re: openCall.frame.id, data: null });
  const result = await openCall.result;
  assert.equal(result.outcome, 'reply', `a payload breaks the stream: a call of another user ends with ${show(result)}`);
  await trial.pushes.deliver(trial.service, { user: bystander.user }, [bystander]);
  assert(!bystander.hasMissedSince(began), `${bystander.name} gets missed for the payloads of others`);

  if (lost.length === 0) return;
  await eventually(`the log has a line about ${show(lost[0])}`, () => log().length > 0);
  trial.notes.push(`${new Set(lost).size} of ${AWKWARD.length} awkward payloads fail alone`);
}

/**
 * Lets a service push with a key, and returns the frame of the client, if the push is delivered.
 * @param {Trial} trial
 * @param {Client} client
 * @param {string} path
 * @param {string} data
 */
async function pushed(trial, client, path, data) {
  const event = trial.name('awkward');
  const options = { headers: { 'Idempotency-Key': event } };
  const response = await trial.service.attempt('POST', path, withData({ event, timeout_ms: 30_000 }, data), options);
  const { outcome } = response.body;
  assert(outcome === 'delivered' || outcome === 'failed', `a push of ${show(data)} gets ${show(response)}`);

  return outcome === 'delivered' ? client.until(`gets ${show(data)}`, () => client.find('push', event)) : undefined;
}

/**
 * Lets a service call, and returns the frame of the client, unless the call ends without it.
 * @param {Trial} trial
 * @param {Client} client
 * @param {string} data
 */
async function called(trial, client, data) {
  const event = trial.name('awkward');
  let hasEnded = false;
  const response = trial.service
    .attempt('POST', `/v1/users/${client.user}/call`, withData({ event }, data))
    .finally(() => (hasEnded = true));
  await eventually(`a call with ${show(data)} arrives or ends`, () => hasEnded || client.find('call', event));

  const frame = client.find('call', event);
  if (frame) client.send({ do: 'answer', re: frame.id, data: null });
  const { body } = await response;
  assert(!['gateway_lost', 'timeout', 'no_calls'].includes(body.reason), `a call with ${show(data)} gets ${show(body)}`);
  return frame;
}

/**
 * Lets a client of a gateway publish, and returns the frame of the subscriber, if it gets one.
 * @param {Trial} trial
 * @param {GatewayClient} publisher
 * @param {Client} client
 * @param {string} topic
 * @param {string} data
 */
async function published(trial, publisher, client, topic, data) {
  const [event, next] = [trial.name('awkward'), trial.name('published')];
  publisher.publish(topic, event, data);
  publisher.publish(topic, next, '0');

  await client.until(`gets the message after ${show(data)}`, () => client.find('published', next));
  return client.find('published', event);
}

/**
 * Lets the library call a client of a gateway, which replies with the data.
 * @param {GatewayClient} callee
 * @param {Client} caller
 * @param {string} data
 */
async function replied(callee, caller, data) {
  callee.reply = data;
  const done = await caller.succeed('call', { user: callee.user, event: 'awkward', data: null });
  assert(done.outcome === 'reply' || done.outcome === 'error', `the reply ${show(data)} gives ${show(done)}`);
  assert(!PLAIN.includes(data) || isSame(done.reply, JSON.parse(data)), `the reply ${show(data)} gives ${show(done)}`);
}

/**
 * Pushes the largest body in JSON and in bytes, and one byte more, which the cluster refuses.
 * @param {Trial} trial
 * @param {Client} client
 */
async function pastTheLimit({ service }, client) {
  const path = `/v1/users/${client.user}/push`;
  for (const field of ['data', 'data_b64']) {
    const text = 'AAAA'.repeat((PUSH_BYTES_MAX - ENVELOPE_BYTES) / 4);
    const body = `{"event":"largest","timeout_ms":30000,"${field}":"${text}"}`.padEnd(PUSH_BYTES_MAX);
    assert.equal((await service.attempt('POST', path, body)).body.outcome, 'delivered', `the largest ${field} fails`);
    assert.equal((await service.attempt('POST', path, `${body} `)).status, 413);
    await client.until(`gets the largest ${field}`, () => client.frames.find((frame) => frame[field] === text));
  }
}

/**
 * Equality of values at any depth. A number beyond the range of floats may have become `null`.
 * @param {any} found
 * @param {any} sent
 */
function isSame(found, sent) {
  const pairs = [[found ?? null, sent]];
  for (const [left, right] of pairs) {
    if (typeof right !== 'object' || right === null) {
      if (left !== right && !(left === null && Math.abs(right) === Infinity)) return false;
      continue;
    }

    if (!left || !isDeepStrictEqual(Object.keys(left).sort(), Object.keys(right).sort())) return false;
    for (const key of Object.keys(right)) pairs.push([left[key], right[key]]);
  }
  return true;
}
