/**
 * Members that one session has in the topics of member rules. The first granted socket of a user in
 * a topic causes a `join_member`, and the last one a `leave_member`. The directory keeps the grace.
 */
import { MemberRules } from './member-rules.js';

/**
 * @import { RulesNotice } from './member-rules.js'
 * @import { Entry } from './registration.js'
 */

/** Pause after a refusal, before one refused member is tried again. */
const REFUSED_RETRY_MS = 2000;

/** Sockets and topics that one request compares with changed rules. */
const SCAN_STEPS_MAX = 5000;

/**
 * @typedef {object} TopicMember
 * @property {string} topic
 * @property {string} user
 * @property {Set<Entry>} sockets
 * @property {'absent' | 'joining' | 'joined' | 'leaving' | 'refused'} state in the directory
 */

/**
 * Rooms that a framework keeps for a socket. They need not be subscriptions, and can't be refused.
 * @typedef {object} RoomSource
 * @property {() => string[]} roomTopics
 * @property {(topic: string) => boolean} isOwnTopic whether a topic only addresses this socket
 */

/**
 * @typedef {{ op: 'join_member' | 'leave_member', topic: string, user: string }} MemberOperation
 * @typedef {{ op: 'members_reported', version: number }} MemberReport
 */

export class Members {
  rules = new MemberRules();
  #sockets;
  #isRegistering;
  /** @type {Map<string, TopicMember>} */
  #members = new Map();
  /** Members that need an operation. @type {Set<TopicMember>} */
  #unsent = new Set();
  /** Unconfirmed members of existing subscriptions. The report waits. @type {Set<TopicMember>} */
  #backlog = new Set();
  /** Members beyond the limit, in the order of their next attempts. @type {Set<TopicMember>} */
  #refused = new Set();
  #retryAt = 0;
  /** Whether a refused member has got in since the latest refusal, so that the rest follow. */
  #hasRoom = false;
  /** Sockets that are still to be compared with the rules. @type {Iterator<Entry> | undefined} */
  #scan;
  #reportedVersion = 0;

  /**
   * @param {ReadonlyMap<number, Entry>} sockets open ones, by serial
   * @param {() => boolean} isRegistering whether sockets of an earlier session still lack a result
   */
  constructor(sockets, isRegistering) {
    this.#sockets = sockets;
    this.#isRegistering = isRegistering;
  }

  get unsentCount() {
    return this.#unsent.size;
  }

  get hasUnsent() {
    if (this.#unsent.size > 0 || this.#scan || this.rules.isOutdated) return true;
    return this.retryInMs === 0 || this.#versionToReport !== this.#reportedVersion;
  }

  /** Time until the next attempt for a refused member. */
  get retryInMs() {
    if (this.#refused.size === 0) return Infinity;
    return this.#hasRoom ? 0 : Math.max(0, this.#retryAt - performance.now());
  }

  /** @param {RulesNotice | undefined} notice */
  learn(notice) {
    if (this.rules.learn(notice)) this.#scan = this.#sockets.values();
  }

  /**
   * Follows the start or the end of a subscription.
   * @param {Entry} entry
   * @param {string} topic
   */
  update(entry, topic) {
    const member = entry.members?.get(topic);
    const isWanted = entry.granted && this.#isTracked(entry, topic);

    if (isWanted && !member) this.#add(entry, topic);
    else if (!isWanted && member) this.#remove(entry, member);
  }

  /**
   * Compares all topics of a socket with the rules, after its grant or their change.
   * @param {Entry} entry
   * @returns {number} topics that were compared
   */
  updateAll(entry) {
    if (entry.anonymous || (this.rules.isEmpty && !entry.members)) return 0;

    const rooms = entry.roomSource?.roomTopics() ?? [];
    const covered = rooms.filter((topic) => this.rules.covers(topic));
    entry.rooms = covered.length > 0 ? new Set(covered) : undefined;

    const topics = [...(entry.members?.keys() ?? []), ...(entry.topics?.keys() ?? []), ...covered];
    for (const topic of topics) this.update(entry, topic);

    // New sockets stay out of the backlog, or a steady stream of them would hold up the report.
    for (const member of entry.members?.values() ?? []) {
      if (entry.served && member.state !== 'joined') this.#backlog.add(member);
    }
    return rooms.length + topics.length;
  }

  /** @param {Entry} entry that is closed */
  removeAll(entry) {
    if (!entry.members) return;
    for (const member of entry.members.values()) this.#remove(entry, member);
  }

  /**
   * Whether a subscription or a room needs no further answer of the directory about its member.
   * @param {Entry} entry
   * @param {string} topic
   */
  isSettled(entry, topic) {
    if (this.rules.isOutdated) return false;
    if (!this.#isTracked(entry, topic)) return true;

    const state = entry.members?.get(topic)?.state;
    return state === 'joined' || state === 'refused';
  }

  /**
   * Adds operations to a batch. All earlier ones have their results.
   * @param {{ push(operation: MemberOperation | MemberReport): unknown }} operations
   * @param {number} max joins and leaves
   */
  takeInto(operations, max) {
    if (!this.hasUnsent) return;
    this.#continueScan();
    if (this.retryInMs === 0) this.#retry(this.#hasRoom ? max : 1);

    const version = this.#versionToReport;
    if (version !== this.#reportedVersion) {
      this.#reportedVersion = version;
      operations.push({ op: 'members_reported', version });
    }

    let count = 0;
    for (const member of this.#unsent) {
      this.#unsent.delete(member);
      const joins = member.state === 'absent';
      member.state = joins ? 'joining' : 'leaving';

      operations.push({ op: joins ? 'join_member' : 'leave_member', topic: member.topic, user: member.user });
      if (++count === max) break;
    }
  }

  /**
   * Notes that the directory has applied an operation.
   * @param {MemberOperation} operation
   */
  confirm({ op, topic, user }) {
    const member = /** @type {TopicMember} */ (this.#members.get(keyOf(topic, user)));
    member.state = op === 'join_member' ? 'joined' : 'absent';

    if (member.state === 'joined') {
      this.#backlog.delete(member);
      if (this.#refused.delete(member)) this.#hasRoom = true;
    }
    this.#review(member);
  }

  /**
   * Notes the refusal of a join. The member is tried again while it has sockets.
   * @param {MemberOperation} operation
   * @returns {Entry[]} sockets of the member
   */
  refuse({ topic, user }) {
    const member = /** @type {TopicMember} */ (this.#members.get(keyOf(topic, user)));
    member.state = 'refused';

    // Refusals of new subscriptions must not put off the attempt for earlier ones.
    if (this.#refused.size === 0) this.#retryAt = performance.now() + REFUSED_RETRY_MS;
    this.#hasRoom = false;
    this.#refused.delete(member);
    this.#refused.add(member);

    this.#review(member);
    return [...member.sockets];
  }

  /** Version 0 makes the lists say that they are incomplete. */
  get #versionToReport() {
    if (this.#refused.size > 0) return 0;
    if (this.rules.version === this.#reportedVersion) return this.#reportedVersion;

    const isBehind = this.#scan || this.#backlog.size > 0 || this.#isRegistering();
    return isBehind ? this.#reportedVersion : this.rules.version;
  }

  /**
   * @param {Entry} entry
   * @param {string} topic
   */
  #isTracked(entry, topic) {
    if (entry.anonymous || !this.rules.covers(topic)) return false;
    return Boolean(entry.topics?.has(topic) || entry.rooms?.has(topic)) && !entry.roomSource?.isOwnTopic(topic);
  }

  /**
   * @param {Entry} entry
   * @param {string} topic
   */
  #add(entry, topic) {
    const { user } = entry.fields;
    const key = keyOf(topic, user);
    const member = this.#members.get(key) ?? { topic, user, sockets: new Set(), state: 'absent' };
    this.#members.set(key, member);

    member.sockets.add(entry);
    entry.members ??= new Map();
    entry.members.set(topic, member);

    // A further subscription gets an answer of its own.
    if (member.state === 'refused') member.state = 'absent';
    this.#review(member);
  }

  /**
   * @param {Entry} entry
   * @param {TopicMember} member
   */
  #remove(entry, member) {
    entry.members?.delete(member.topic);
    member.sockets.delete(entry);
    this.#review(member);
  }

  /**
   * Queues a member while the directory disagrees with its sockets.
   * @param {TopicMember} member
   */
  #review(member) {
    const isWanted = member.sockets.size > 0;
    if (member.state === (isWanted ? 'absent' : 'joined')) this.#unsent.add(member);
    else this.#unsent.delete(member);
    if (isWanted) return;

    this.#backlog.delete(member);
    this.#refused.delete(member);
    if (member.state === 'absent' || member.state === 'refused') this.#members.delete(keyOf(member.topic, member.user));
  }

  #continueScan() {
    for (let steps = 0; this.#scan && steps < SCAN_STEPS_MAX; steps++) {
      const next = this.#scan.next();
      if (next.done) this.#scan = undefined;
      else steps += this.updateAll(next.value);
    }
  }

  /** @param {number} max */
  #retry(max) {
    this.#retryAt = performance.now() + REFUSED_RETRY_MS;

    let count = 0;
    for (const member of this.#refused) {
      member.state = 'absent';
      this.#review(member);
      if (++count === max) break;
    }
  }
}

/**
 * @param {string} topic has no control characters
 * @param {string} user
 */
function keyOf(topic, user) {
  return `${topic}\n${user}`;
}
