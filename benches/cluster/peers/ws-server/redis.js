// Routers on Redis: a registry with a channel for each server, and one channel to all servers.
// As with Switchboard, a user can have sockets at several servers.

import { randomBytes } from 'node:crypto';

import { Redis } from 'ioredis';

import { write } from './frames.js';

/** @import { Router, Socket } from './server.js' */

/** Name of this server. */
const SELF = randomBytes(4).toString('hex');

/** Renewals of an entry within its time to live. */
const RENEWALS = 3;

/** Close code of a socket whose user has logged in elsewhere. */
const REPLACED = 4000;

/** Sockets of this server, by user. */
class Sockets {
  /** @type {Map<string, Set<Socket>>} */
  #byUser = new Map();

  /**
   * Adds a socket until it closes.
   * @param {string} user
   * @param {Socket} socket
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

  /** @param {string} user */
  close(user) {
    for (const socket of this.#byUser.get(user) ?? []) socket.close(REPLACED, 'replaced');
  }
}

/**
 * Subscribes to a channel, and returns a second connection for commands. The commands of one turn
 * of the event loop share a write.
 * @param {string} address
 * @param {string} channel
 * @param {(message: { from?: string, user: string, data: string, close?: true }) => void} receive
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
 *
 * An exclusive login replaces the set in one transaction, and asks the previous servers to close
 * their sockets. The naive registry reads the set before it replaces it, and deletes the whole set
 * when a socket closes.
 * @param {string} address
 * @param {number} ttlMs
 * @returns {Promise<Router>}
 */
export async function redisRegistry(address, ttlMs, { isNaive = false } = {}) {
  const sockets = new Sockets();
  const redis = await connect(address, `server:${SELF}`, ({ user, data, close }) => {
    if (close) sockets.close(user);
    else sockets.write(user, data);
  });
  const serversOf = (/** @type {string} */ user) => redis.zrangebyscore(`user:${user}`, Date.now(), '+inf');
  const renew = (/** @type {string} */ user) =>
    Promise.all([redis.zadd(`user:${user}`, Date.now() + ttlMs, SELF), redis.pexpire(`user:${user}`, ttlMs)]);
  setInterval(() => Promise.all(Array.from(sockets.users(), renew)), ttlMs / RENEWALS);

  /**
   * Makes this server the only one of a user, and returns the previous ones.
   * @param {string} user
   */
  async function replace(user) {
    const key = `user:${user}`;
    const overwrite = (/** @type {import('ioredis').ChainableCommander} */ commands) =>
      commands.del(key).zadd(key, Date.now() + ttlMs, SELF).pexpire(key, ttlMs).exec();
    if (isNaive) {
      const previous = await serversOf(user);
      await overwrite(redis.multi());
      return previous;
    }

    const results = await overwrite(redis.multi().zrangebyscore(key, Date.now(), '+inf'));
    return /** @type {string[]} */ (results?.[0]?.[1]);
  }

  return {
    async add(user, socket, isExclusive) {
      sockets.add(user, socket, () => (isNaive ? redis.del(`user:${user}`) : redis.zrem(`user:${user}`, SELF)));
      if (!isExclusive) {
        await renew(user);
        return;
      }

      for (const server of await replace(user)) {
        if (server !== SELF) await redis.publish(`server:${server}`, JSON.stringify({ user, close: true }));
      }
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
