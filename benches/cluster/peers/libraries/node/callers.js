// Callers of the Node library and of ioredis. `../service.rs` describes the protocol.

import { createInterface } from 'node:readline';

import { Redis } from 'ioredis';

import { Service } from '../../../../../clients/node/src/index.js';

/** @import { PushResult, UserResult } from '../../../../../clients/node/src/index.js' */
/** @typedef {[string, ...string[]]} Names */

const { SWITCHBOARD_API = '', SWITCHBOARD_KEY, REDIS_URL = '' } = process.env;
const service = new Service({ apis: SWITCHBOARD_API, key: SWITCHBOARD_KEY });
const redis = new Redis(REDIS_URL, { lazyConnect: true });
const pipelined = new Redis(REDIS_URL, { lazyConnect: true, enableAutoPipelining: true });

/** @param {string | null} value */
const online = (value) => Number(value?.includes('"online":true'));

/** @param {PushResult | UserResult} result */
function delivered(result) {
  if (result.outcome !== 'delivered') throw new Error(JSON.stringify(result));
  return result.delivered;
}

/**
 * @template T
 * @param {Iterable<T>} items
 * @param {(item: T) => number} count
 */
function sum(items, count) {
  let total = 0;
  for (const item of items) total += count(item);
  return total;
}

/** @type {Record<string, (names: Names, data: string) => Promise<number>>} */
const methods = {
  get: async (names) => online(await redis.get(names[0])),
  getPipelined: async (names) => online(await pipelined.get(names[0])),
  user: async (names) => (await service.user(names[0])).connections.length,
  users: async (names) => sum((await service.users(names)).values(), (user) => user.connections.length),
  connection: async (names) => Number((await service.connection(names[0]))?.id === names[0]),
  topic: async (names) => (await service.topic(names[0])).connections,
  pushToUser: async (names, data) => delivered(await service.pushToUser(names[0], { data })),
  pushToTopic: async (names, data) => delivered(await service.pushToTopic(names[0], { data })),
  pushToUsers: async (names, data) => sum((await service.pushToUsers(names, { data })).values(), delivered),
  pushBatch: async (names, data) => sum(await service.pushBatch(names.map((user) => ({ user, data }))), delivered),
};

/** @param {string} line */
async function takeTurn(line) {
  const [name = '', callers, ms, count, data = '', ...words] = line.split(' ');
  const method = methods[name];
  if (!method) throw new Error(`no method ${name}`);
  const lists = words.map((word) => word.split(','));
  const expected = Number(count);
  const end = performance.now() + Number(ms);

  let calls = 0;
  const caller = async () => {
    do {
      const names = /** @type {Names} */ (lists[calls++ % lists.length]);
      const got = await method(names, data);
      if (got !== expected) throw new Error(`${name} of ${names[0]}: ${got} instead of ${expected}`);
    } while (performance.now() < end);
  };
  await Promise.all(Array.from({ length: Number(callers) }, caller));
  return calls;
}

process.stdout.write('ready\n');
for await (const line of createInterface({ input: process.stdin })) {
  process.stdout.write(`${await takeTurn(line)}\n`);
}
redis.disconnect();
pipelined.disconnect();
