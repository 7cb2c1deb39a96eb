// Commands of the benchmark to a server. Each has a JSON body, and a number as its result.

import { setTimeout as sleep } from 'node:timers/promises';

import { WebSocket } from 'ws';

import { pace, saturate } from './load.js';

/** @import { Router } from './server.js' */

/** Pause between two lookups of users who are still online. */
const LOOKUP_MS = 5;

/** Users without a connection that are registered at the same time. */
const HOLD_AT_ONCE = 1000;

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

/**
 * Registers users without a connection for the life of this server, and returns their number.
 * @param {Router} router
 * @param {{ users: string[] }} body
 */
async function hold(router, { users }) {
  const socket = { readyState: WebSocket.OPEN, send() {}, close() {}, on() {} };
  for (let first = 0; first < users.length; first += HOLD_AT_ONCE) {
    await Promise.all(users.slice(first, first + HOLD_AT_ONCE).map((user) => router.add(user, socket)));
  }
  return users.length;
}

/** @type {Record<string, (router: Router, body: any) => Promise<number>>} */
export const commands = { saturate, pace, online, offline, hold };
