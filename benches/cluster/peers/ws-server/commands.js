// Commands of the benchmark to a server. Each has a JSON body, and a number as its result.

import { setTimeout as sleep } from 'node:timers/promises';

import { pace, saturate } from './load.js';

/** @import { Router } from './server.js' */

/** Pause between two lookups of users who are still online. */
const LOOKUP_MS = 5;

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
