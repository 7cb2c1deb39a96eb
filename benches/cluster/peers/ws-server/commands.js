// Commands of the benchmark to a server. Each has a JSON body, and a number as its result.

import { setTimeout as sleep } from 'node:timers/promises';

/** @import { Router } from './server.js' */

/**
 * @typedef {object} Load
 * @property {number} ms duration
 * @property {string} sender address of this server
 * @property {string[]} users receivers, which take turns
 */

/** Pause between two lookups of users who are still online. */
const LOOKUP_MS = 5;

/**
 * Source of the pushes of a load.
 * @param {Router} router
 * @param {Load} load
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
async function saturate(router, { callers, ...load }) {
  const [source, end] = [pusher(router, load), performance.now() + load.ms];
  const call = async () => {
    while (performance.now() < end) await source.push();
  };
  await Promise.all(Array.from({ length: callers }, call));
  return source.pushes;
}

/**
 * Starts pushes at a fixed rate, whatever became of earlier ones, and returns their number.
 * @param {Router} router
 * @param {Load & { rate: number }} load `rate` is per second
 */
async function pace(router, { rate, ...load }) {
  const [source, everyMs, began] = [pusher(router, load), 1000 / rate, performance.now()];
  /** @type {Promise<unknown>[]} */
  const failures = [];
  // The random start keeps the servers from pushing at the same moments.
  for (let due = Math.random() * everyMs; due < load.ms; due += everyMs) {
    const early = began + due - performance.now();
    if (early > 0) await sleep(Math.ceil(early));
    failures.push(source.push().catch((error) => error));
  }
  const failure = (await Promise.all(failures)).find(Boolean);
  if (failure) throw failure;
  return source.pushes;
}

/**
 * Returns 1 if one of these users is online, and otherwise 0.
 * @param {Router} router
 * @param {{ users: string[] }} body
 */
async function online(router, { users }) {
  if (!router.isAnyOnline) throw new Error('this router does not know who is online');
  return Number(await router.isAnyOnline(users));
}

/**
 * Waits until all these users are offline, and returns their number.
 * @param {Router} router
 * @param {{ users: string[] }} body
 */
async function offline(router, { users }) {
  // Most of the wait is for one user, so that the lookups hardly load the machine.
  for (const sample of [users.slice(0, 1), users]) {
    while (await online(router, { users: sample })) await sleep(LOOKUP_MS);
  }
  return users.length;
}

/** @type {Record<string, (router: Router, body: any) => Promise<number>>} */
export const commands = { saturate, pace, online, offline };
