// Routers on Redis: a registry with a channel for each server, and one channel to all servers.
// As with Switchboard, a user can have sockets at several servers.

import { randomBytes } from 'node:crypto';

import { Redis } from 'ioredis';

import { write } from './frames.js';

/** @import { WebSocket } from 'ws' */
/** @import { Router } from './server.js' */

/** Name of this server. */
const SELF = randomBytes(4).toString('hex');

/** Renewals of an entry within its time to live. */
const RENEWALS = 3;

/** Sockets of this server, by user. */
class Sockets {
  /** @type {Map<string, Set<WebSocket>>} */
  #byUser = new Map();

  /**
   * Adds a socket until it closes.
   * @param {string} user
   * @param {WebSocket} socket
   * @param {() => unknown} [onLast] called when the last socket of the user has closed
   */
  add(user, socket, onLast) {
    const sockets = this.#byUser.get(user) ?? new Set();
    this.#byUser.set(user, sockets.add(socket));
    socket.on('close', () => {
      sockets.delete(socket);
      if (sockets.size > 0) return;
      this.#byUser.delete(user);
      onLast?.();
    });
  }

  users() {
    return this.#byUser.keys();
  }

  /**
   * @param {string} user
   * @param {string} data
   */
  write(user, data) {
    for (const socket of this.#byUser.get(user) ?? []) write(socket, data);
  }
}

/**
 * Subscribes to a channel, and returns a second connection for commands. The commands of one turn
 * of the event loop share a write.
 * @param {string} address
 * @param {string} channel
 * @param {(message: { from?: string, user: string, data: string }) => void} receive
 */
async function connect(address, channel, receive) {
  const subscriber = new Redis(`redis://${address}`);
  subscriber.on('message', (_, text) => receive(JSON.parse(text)));
  await subscriber.subscribe(channel);
  return new Redis(`redis://${address}`, { enableAutoPipelining: true });
}

/**
 * Registry with a sorted set for each user: the servers of that user, with the time at which each
 * entry expires. A push is a lookup, and a message to each of these servers except this one.
 * @param {string} address
 * @param {number} ttlMs
 * @returns {Promise<Router>}
 */
export async function redisRegistry(address, ttlMs) {
  const sockets = new Sockets();
  const redis = await connect(address, `server:${SELF}`, ({ user, data }) => sockets.write(user, data));
  const serversOf = (/** @type {string} */ user) => redis.zrangebyscore(`user:${user}`, Date.now(), '+inf');
  const renew = (/** @type {string} */ user) =>
    Promise.all([redis.zadd(`user:${user}`, Date.now() + ttlMs, SELF), redis.pexpire(`user:${user}`, ttlMs)]);
  setInterval(() => Promise.all(Array.from(sockets.users(), renew)), ttlMs / RENEWALS);
  return {
    async add(user, socket) {
      sockets.add(user, socket, () => redis.zrem(`user:${user}`, SELF));
      await renew(user);
    },
    async push(user, data) {
      const servers = await serversOf(user);
      if (servers.length === 0) throw new Error(`${user} is offline`);
      for (const server of servers) {
        if (server === SELF) sockets.write(user, data);
        else await redis.publish(`server:${server}`, JSON.stringify({ user, data }));
      }
    },
    isAnyOnline: async (users) => (await Promise.all(users.map(serversOf))).some(({ length }) => length > 0),
  };
}

/**
 * Router without a registry. A push goes to the sockets of this server, and to all other servers.
 * @param {string} address
 * @returns {Promise<Router>}
 */
export async function pubSub(address) {
  const sockets = new Sockets();
  const redis = await connect(address, 'pushes', ({ from, user, data }) => {
    if (from !== SELF) sockets.write(user, data);
  });
  return {
    add: async (user, socket) => sockets.add(user, socket),
    async push(user, data) {
      sockets.write(user, data);
      await redis.publish('pushes', JSON.stringify({ from: SELF, user, data }));
    },
  };
}
