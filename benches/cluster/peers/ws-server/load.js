// Pushes that a server makes on a command of the benchmark, and the listener for such commands.
// The server for Socket.IO uses this file, too.

import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

/** @typedef {{ push: (user: string, data: string) => Promise<void> }} Router */

/**
 * @typedef {object} Load
 * @property {number} ms duration
 * @property {string} sender address of this server
 * @property {string[]} users receivers, which take turns
 */

/**
 * Source of the pushes of a load.
 * @param {Router} router
 * @param {Omit<Load, 'ms'>} load
 */
function pusher(router, { sender, users }) {
  const source = {
    pushes: 0,
    /** Pushes 100 bytes: the mark that clients count, the monotonic time in ns, and the sender. */
    push() {
      const user = users[source.pushes++ % users.length] ?? '';
      return router.push(user, `~@${process.hrtime.bigint()}@${sender}@`.padEnd(100, 'x'));
    },
  };
  return source;
}

/**
 * Keeps a number of pushes in flight, and returns the number of all pushes.
 * @param {Router} router
 * @param {Load & { callers: number }} load
 */
export async function saturate(router, { callers, ...load }) {
  const [source, end] = [pusher(router, load), performance.now() + load.ms];
  const call = async () => {
    while (performance.now() < end) await source.push();
  };
  await Promise.all(Array.from({ length: callers }, call));
  return source.pushes;
}

/**
 * Starts a number of actions at a fixed rate, whatever became of earlier ones, and waits for them.
 * @param {number} rate per second
 * @param {number} count
 * @param {(n: number) => Promise<unknown>} act
 */
export async function atRate(rate, count, act) {
  // The random start keeps the servers from acting at the same moments.
  const [everyMs, began] = [1000 / rate, performance.now() + (Math.random() * 1000) / rate];
  /** @type {unknown[]} */
  const failures = [];
  const actions = [];
  for (let n = 0; n < count; n++) {
    const early = began + n * everyMs - performance.now();
    if (early > 0) await sleep(Math.ceil(early));
    actions.push(act(n).catch((error) => failures.push(error)));
  }
  await Promise.all(actions);
  if (failures.length > 0) throw failures[0];
}

/**
 * Pushes at a fixed rate, and returns the number of pushes.
 * @param {Router} router
 * @param {Load & { rate: number }} load `rate` is per second
 */
export async function pace(router, { rate, ...load }) {
  const source = pusher(router, load);
  await atRate(rate, Math.round((rate * load.ms) / 1000), source.push);
  return source.pushes;
}

/**
 * Pushes once to each user, without a pause, and returns the number of pushes.
 * @param {Router} router
 * @param {Omit<Load, 'ms'>} load
 */
export async function burst(router, load) {
  const source = pusher(router, load);
  await Promise.all(load.users.map(source.push));
  return source.pushes;
}

/**
 * HTTP server for commands. Each has its name as the path, a JSON body, and a number as its result.
 * @template R
 * @param {Record<string, (router: R, body: any) => Promise<number>>} commands
 * @param {R} router
 */
export function createCommandServer(commands, router) {
  return createServer(async (request, response) => {
    try {
      const command = commands[request.url?.slice(1) ?? ''];
      if (!command) throw new Error(`there is no command ${request.url}`);
      response.end(String(await command(router, await json(request))));
    } catch (error) {
      response.statusCode = 500;
      response.end(String(error));
    }
  });
}
