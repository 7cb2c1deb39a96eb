/** Topics of namespaces and rooms, and the topics that a message is sent to. */
import { createHash, randomBytes } from 'node:crypto';
import { matchesAny } from '../patterns.js';
import { EVENT } from './messages.js';

/** @import { Room } from './messages.js' */

/** Topic of all servers, and of the main namespace. */
export const BASE = '$socket.io';

/** Topic of the servers that the cluster asks before it calls a room offline. */
export const UNLISTED = '$unlisted';

/** Beginning of the topic of a single server. */
const ADDRESS = `${BASE}@`;

/** Most topics in the list of a push. */
export const TOPICS_MAX = 256;

const TOPIC_BYTES_MAX = 128;

/** Time after which a join is confirmed, or its socket is told that it may have missed emits. */
export const JOIN_WITHIN_MS = 3500;

/** Time for which a room also goes to a server that is joining it. */
const DETOUR_MS = JOIN_WITHIN_MS + 500;

export class Routes {
  /** @type {readonly string[]} */
  patterns;
  /** Topics with a join in flight, and the number of such joins. @type {Map<string, number>} */
  joining = new Map();
  #targeted;
  /** Patterns that all servers have. Only those have a topic at every server with members. */
  #agreed;
  /**
   * Further topics for a topic, the oldest first.
   * @type {Map<string, { via: Set<string>, until: number }>}
   */
  #detours = new Map();

  /** @param {string | readonly string[]} [targeted] */
  constructor(targeted = []) {
    this.patterns = [targeted].flat();
    if (!this.patterns.every((pattern) => typeof pattern === 'string')) {
      throw new TypeError('targeted: not a list of patterns such as "user:*"');
    }

    this.#targeted = this.patterns.map((pattern) => pattern.split('*'));
    this.#agreed = this.#targeted;
  }

  /** @param {(pattern: string) => boolean} isAgreed */
  agree(isAgreed) {
    this.#agreed = this.patterns.filter(isAgreed).map((pattern) => pattern.split('*'));
  }

  /**
   * Topic that the members of a room join, if the room is targeted.
   * @param {string} nsp
   * @param {Room} room
   */
  topicOf(nsp, room) {
    return matchesAny(this.#targeted, textOf(room)) ? roomTopic(nsp, textOf(room)) : undefined;
  }

  /**
   * Topics of all servers that may have members of these rooms.
   * @param {string} nsp
   * @param {readonly Room[] | undefined} rooms none: the whole namespace
   * @returns {string[]}
   */
  to(nsp, rooms) {
    if (!rooms?.length || !rooms.every((room) => matchesAny(this.#agreed, textOf(room)))) return [namespaceTopic(nsp)];

    let topics = rooms.map((room) => roomTopic(nsp, textOf(room)));
    // Another server may be joining the same room, and then its topic has neither server yet.
    if (this.joining.size > 0 && topics.some((topic) => this.joining.has(topic))) topics.push(namespaceTopic(nsp));

    if (this.#detours.size > 0) {
      this.#expire();
      topics = [...new Set(topics.flatMap((topic) => [topic, ...(this.#detours.get(topic)?.via ?? [])]))];
    }
    return topics.length <= TOPICS_MAX ? topics : [namespaceTopic(nsp)];
  }

  /**
   * Sends a topic to further topics, until the servers behind them have joined it.
   * @param {string} topic
   * @param {readonly string[]} further
   */
  detour(topic, further) {
    this.#expire();

    const via = this.#detours.get(topic)?.via ?? new Set();
    // One more than the limit of a push selects the namespace.
    for (const other of further) {
      if (via.size <= TOPICS_MAX) via.add(other);
    }

    // A map keeps the order of insertion, on which `#expire` relies.
    this.#detours.delete(topic);
    this.#detours.set(topic, { via, until: performance.now() + DETOUR_MS });
  }

  /**
   * Notes that the sockets in some rooms are joining others.
   * @param {string} nsp
   * @param {readonly Room[] | undefined} rooms
   * @param {readonly Room[]} joined
   */
  noteJoin(nsp, rooms, joined) {
    const topics = joined.flatMap((room) => this.topicOf(nsp, room) ?? []);
    const via = topics.length > 0 ? this.to(nsp, rooms) : [];
    for (const topic of topics) this.detour(topic, via);
  }

  #expire() {
    const now = performance.now();
    for (const [topic, { until }] of this.#detours) {
      if (until > now) return;
      this.#detours.delete(topic);
    }
  }
}

/**
 * Fields of a push to the servers with these topics, as JSON without braces. In an outage all
 * servers stand in for a room or a namespace, but none for a single server.
 * @param {readonly string[]} topics
 */
export function fieldsOf(topics) {
  const fallback = topics.every(isAddress) ? '' : `"fallback":"${BASE}",`;
  return `"sessions_of":${JSON.stringify(topics)},${fallback}"event":"${EVENT}"`;
}

/** Creates the topic of a single server. Unlike a session, it outlasts a lost lease. */
export function newAddress() {
  return ADDRESS + randomBytes(9).toString('base64url');
}

/** @param {unknown} topic */
export function isAddress(topic) {
  return typeof topic === 'string' && topic.startsWith(ADDRESS);
}

/** @param {string} nsp */
export function namespaceTopic(nsp) {
  return nsp === '/' ? BASE : valid(BASE + nsp);
}

/**
 * Name of the room that a topic would stand for.
 * @param {string} nsp
 * @param {string} topic
 */
export function roomOf(nsp, topic) {
  return nsp === '/' ? topic : topic.slice(nsp.length + 1);
}

/**
 * @param {string} nsp
 * @param {string} room
 */
export function roomTopic(nsp, room) {
  if (nsp !== '/') return valid(`${nsp}#${room}`);
  return room.startsWith('$') ? hashed(room) : valid(room);
}

/**
 * Socket.IO takes any value as a room, also a client's object that has no text.
 * @param {unknown} room
 */
export function textOf(room) {
  try {
    return String(room);
  } catch {
    return '';
  }
}

/** @param {string} name */
function valid(name) {
  const fits = name.length * 3 <= TOPIC_BYTES_MAX || Buffer.byteLength(name) <= TOPIC_BYTES_MAX;
  return fits && /^[^\p{Cc}\p{Cs}]+$/u.test(name) ? name : hashed(name);
}

/** @param {string} name */
function hashed(name) {
  return `#${createHash('sha256').update(name).digest('base64url')}`;
}
