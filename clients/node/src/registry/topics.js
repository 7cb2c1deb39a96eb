/**
 * Subscribers of the topics of one process. The directory knows only that the session has some, so
 * the first subscriber causes a `join`, and the last one a `leave`.
 */
import { SwitchboardError } from '../errors.js';

/**
 * @import { Entry } from './registration.js'
 * @import { Failure } from './session.js'
 */

/** Maximum size of a topic in an app. Only the directory knows whether the key selects an app. */
const TOPIC_BYTES_MAX = 200;

const LIMITS = `a topic has 1 to 128 bytes, in an app up to ${TOPIC_BYTES_MAX}, and no control characters`;

/**
 * @typedef {object} Topic
 * @property {string} name
 * @property {Set<Entry>} members
 * @property {number} holders members that stand for the process, and not for a socket
 * @property {'absent' | 'joining' | 'joined' | 'leaving'} state in the directory
 * @property {number} version changes with the members
 */

/**
 * @typedef {object} Membership
 * @property {Topic} topic
 * @property {number} began time of the first request for it
 * @property {number} claims requests for it that have not failed
 * @property {boolean} isEarly whether the application was told of it before the directory had it
 * @property {boolean} isAccepted whether a request for it has succeeded, so that no limit ends it
 * @property {SwitchboardError} [refusal]
 */

/** @typedef {{ op: 'join' | 'leave', topics: [string] }} TopicOperation */

/** @type {ReadonlySet<Entry>} */
const NOBODY = new Set();

export class Topics {
  /**
   * Counts the subscribers of topics that the process does not join. Only an adapter has some.
   * @type {(names: string[]) => number[]}
   */
  countUnlisted = (names) => names.map(() => 0);
  /** @type {Map<string, Topic>} */
  #topics = new Map();
  /** Topics that need an operation. @type {Set<Topic>} */
  #unsent = new Set();
  /** @type {Map<string, Set<() => void>>} */
  #watchers = new Map();
  #version = 0;

  get unsentCount() {
    return this.#unsent.size;
  }

  get hasUnsent() {
    return this.#unsent.size > 0;
  }

  /**
   * @param {string} name
   * @returns {ReadonlySet<Entry>}
   */
  members(name) {
    return this.#topics.get(name)?.members ?? NOBODY;
  }

  /**
   * Members without those that have subscribed after a time.
   * @param {string} name
   * @param {number | undefined} cutoff
   */
  membersAt(name, cutoff) {
    const members = [...this.members(name)];
    return cutoff === undefined ? members : members.filter(({ topics }) => Number(topics?.get(name)?.began) <= cutoff);
  }

  /**
   * Number of sockets with a topic.
   * @param {string} name
   */
  count(name) {
    const topic = this.#topics.get(name);
    return topic ? topic.members.size - topic.holders : 0;
  }

  /**
   * Whether every push to a topic finds this process.
   * @param {string} name
   */
  isJoined(name) {
    return this.#topics.get(name)?.state === 'joined';
  }

  /** @param {string} name */
  version(name) {
    const topic = this.#topics.get(name);
    return topic?.members.size ? topic.version : 0;
  }

  /** @returns {Iterable<Topic>} */
  all() {
    return this.#topics.values();
  }

  /**
   * @param {Entry} entry
   * @param {string} name
   * @returns {Membership}
   */
  add(entry, name) {
    let membership = entry.topics?.get(name);
    if (!membership) {
      const topic = this.#topics.get(name) ?? { name, members: new Set(), holders: 0, state: 'absent', version: 0 };
      membership = { topic, began: Math.floor(performance.now()), claims: 0, isEarly: false, isAccepted: false };
      this.#topics.set(name, topic);
      entry.topics ??= new Map();
      entry.topics.set(name, membership);

      topic.members.add(entry);
      if (entry.anonymous === 'holder') topic.holders++;
      this.#change(topic);
    }

    membership.claims++;
    return membership;
  }

  /**
   * @param {Entry} entry
   * @param {string} name
   * @returns {boolean} whether the socket had the topic
   */
  remove(entry, name) {
    const topic = entry.topics?.get(name)?.topic;
    if (!topic) return false;

    entry.topics?.delete(name);
    topic.members.delete(entry);
    if (entry.anonymous === 'holder') topic.holders--;
    this.#change(topic);
    return true;
  }

  /**
   * Calls a function at each change of the members.
   * @param {string} name
   * @param {() => void} watcher
   * @returns {() => void} ends the watch
   */
  watch(name, watcher) {
    const watchers = this.#watchers.get(name) ?? new Set();
    watchers.add(watcher);
    this.#watchers.set(name, watchers);

    return () => {
      const wasWatching = watchers.delete(watcher);
      if (wasWatching && watchers.size === 0) this.#watchers.delete(name);
    };
  }

  /**
   * Takes operations for a batch. All earlier ones have their results.
   * @param {number} max
   */
  take(max) {
    /** @type {TopicOperation[]} */
    const operations = [];
    for (const topic of this.#unsent) {
      this.#unsent.delete(topic);
      const joins = topic.state === 'absent';
      topic.state = joins ? 'joining' : 'leaving';

      // With one topic in each operation, a refusal concerns no other topic.
      operations.push({ op: joins ? 'join' : 'leave', topics: [topic.name] });
      if (operations.length === max) break;
    }
    return operations;
  }

  /**
   * Notes that the directory has applied an operation.
   * @param {TopicOperation} operation
   * @returns {Entry[]} members that may have missed pushes
   */
  confirm({ op, topics: [name] }) {
    const topic = /** @type {Topic} */ (this.#topics.get(name));
    topic.state = op === 'join' ? 'joined' : 'absent';
    this.#review(topic);
    if (op === 'leave') return [];

    const early = [];
    for (const entry of topic.members) {
      const membership = /** @type {Membership} */ (entry.topics?.get(name));
      if (membership.isEarly) early.push(entry);
      membership.isEarly = false;
    }
    return early;
  }

  /**
   * Removes all members of a topic that the directory has refused.
   * @param {string} name
   * @param {Failure} failure
   * @returns {{ refusal: SwitchboardError, misled: Entry[] }} `misled` were told of a membership
   */
  refuse(name, { code, message }) {
    const topic = /** @type {Topic} */ (this.#topics.get(name));
    const hint = code === 'bad_request' ? `; ${LIMITS}` : '';
    const refusal = new SwitchboardError(code, `the topic ${JSON.stringify(name)} is refused: ${message}${hint}`);
    const misled = [...topic.members].filter((entry) => entry.topics?.get(name)?.isEarly);

    topic.state = 'absent';
    for (const entry of topic.members) {
      const membership = entry.topics?.get(name);
      if (membership) membership.refusal = refusal;
      this.remove(entry, name);
    }
    this.#review(topic);
    return { refusal, misled };
  }

  /** Joins all topics in a new session. */
  restart() {
    for (const topic of this.#topics.values()) {
      topic.state = 'absent';
      this.#review(topic);
    }
  }

  /** @param {Topic} topic */
  #change(topic) {
    topic.version = ++this.#version;
    this.#review(topic);
    for (const watcher of this.#watchers.get(topic.name) ?? []) watcher();
  }

  /**
   * Queues a topic while the directory disagrees with its members. So a topic that comes and goes
   * during an outage leaves nothing behind.
   * @param {Topic} topic
   */
  #review(topic) {
    const isWanted = topic.members.size > 0;
    if (isWanted === (topic.state === 'joining' || topic.state === 'joined')) this.#unsent.delete(topic);
    else this.#unsent.add(topic);

    if (!isWanted && topic.state === 'absent') this.#topics.delete(topic.name);
  }
}

/**
 * Returns the error for a name that can be no topic.
 * @param {unknown} name
 */
export function topicError(name) {
  if (typeof name !== 'string') return new TypeError('topic: not a string');
  const bytes = Buffer.byteLength(name);
  if (bytes > TOPIC_BYTES_MAX) return new TypeError(`topic: too long with ${bytes} bytes; ${LIMITS}`);
  return /^[^\p{Cc}\p{Cs}]+$/u.test(name) ? undefined : new TypeError(`topic: ${JSON.stringify(name)}; ${LIMITS}`);
}
