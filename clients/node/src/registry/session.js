/**
 * Session of one process in the directory, without the way to the cluster.
 *
 * One request at a time sends all changes, renews the lease, and brings back which sockets to
 * close. A failed request is sent again, so no change is lost, and none takes effect twice.
 */
import { SwitchboardError } from '../errors.js';
import { setLoopTimeout } from '../loop-timeout.js';
import { Members } from './members.js';
import { Rooms } from './rooms.js';
import { SocketsByUser, isLate, isTakeover } from './takeovers.js';
import { Topics } from './topics.js';

/**
 * @import { Health } from './health.js'
 * @import { Log } from './log.js'
 * @import { RulesNotice } from './member-rules.js'
 * @import { MemberOperation, MemberReport } from './members.js'
 * @import { OpenCalls } from './open-calls.js'
 * @import { Entry, Owner } from './registration.js'
 * @import { TopicOperation } from './topics.js'
 */

/** Pause after an error, and while a user waits for another server. */
export const RETRY_MS = 100;

/** Time without results after which users with the policy `multi` are served unregistered. */
const OUTAGE_MS = 3000;

/** Maximum of each in one request: sockets, topics, and members. */
const CHANGES_MAX = 500;

/** Size at which a request takes no more sockets. A busy cluster must apply it within 1 s. */
const SOCKETS_BYTES_MAX = 128 * 1024;

/** Close codes: for a socket that may come back, for one that should not, and at two limits. */
const CLOSE = { tryAgain: 1013, superseded: 4004, connectionLimit: 4105, slow: 4130 };

/** Maximum size of the reason in a close frame. */
const REASON_BYTES_MAX = 123;

/**
 * @typedef {{ code: string, message: string, temporary: boolean, owner?: Owner }} Failure
 * @typedef {{ granted?: number | null, pending?: true, error?: Failure }} Result
 * @typedef {'kicked' | 'superseded' | 'slow_consumer' | 'drained'} EndReason
 * @typedef {{ op: 'register' | 'unregister', serial: number, policy?: string,
 *   reason?: EndReason }} SocketOperation
 * @typedef {{ ops: (SocketOperation | TopicOperation | MemberOperation | MemberReport)[],
 *   seq?: number, pending: number[], member_rules?: true }} Batch
 * @typedef {{ connection: string, code: number, reason?: string }} Release
 * @typedef {{ session: string, serve_ms: number, renew_every_ms: number, results: Result[],
 *   error?: Failure, granted: (number | null)[], requests: Release[], draining: boolean,
 *   revision: number, warning?: string, member_rules?: RulesNotice }} Renewal
 */

export class Session {
  /** @type {string | undefined} */
  id;
  /** Revision of the latest response. */
  revision = 0;
  /** Number of the batches that have got their results. */
  settledBatches = 0;
  draining = false;
  /** Whether requests have had no results for `OUTAGE_MS`. */
  isOutage = false;
  /** Open sockets by serial. @type {Map<number, Entry>} */
  sockets = new Map();
  topics = new Topics();
  members = this.#newMembers();
  /** Asks for a request soon. */
  onChange = () => {};
  #calls;
  #log;
  #onDrain;
  /** Start of the IDs of all connections of this session. */
  #prefix = 'none';
  #serveUntil = 0;
  #renewEveryMs = RETRY_MS;
  #seq = 0;
  /** Time of the latest response. */
  #answeredAt = -Infinity;
  /** @type {(() => void) | undefined} */
  #cancelOutage;
  /** Whether registrations wait for the joins of a new session, so that `missed` follows both. */
  #isRejoining = false;
  /** Serials that wait for another server to release their user. @type {Set<number>} */
  #pending = new Set();
  /** Serials of an earlier session without a grant in this one. @type {Set<number>} */
  #ungranted = new Set();
  /** Operations that no request has carried yet, by serial. @type {Map<number, SocketOperation>} */
  #unsent = new Map();
  /** Operations that are repeated until they have results. @type {Batch['ops']} */
  #inFlight = [];
  /** Takeovers among them, with their sockets. @type {Map<SocketOperation, Entry>} */
  #takeovers = new Map();
  /** Sockets that get `missed` after the next response. @type {Set<Entry>} */
  #toNotify = new Set();
  /** @type {Map<Entry | undefined, ((value?: unknown) => void)[]>} */
  #waiters = new Map();
  #registrations = 0;
  #droppedWrites = 0;
  /** Whether the latest answer of the cluster was a refusal of the key. */
  #isKeyRefused = false;
  #isClosed = false;

  /**
   * @param {OpenCalls} calls
   * @param {Log} log
   * @param {Health} health
   * @param {(() => void) | undefined} onDrain
   */
  constructor(calls, log, health, onDrain) {
    this.health = health;
    this.rooms = new Rooms(log);
    this.#calls = calls;
    this.#log = log;
    this.#onDrain = onDrain;
  }

  get isClosed() {
    return this.#isClosed;
  }

  /** Whether the lease holds, and no socket waits for a grant that it had in an earlier session. */
  get isFullyGranted() {
    return this.#ungranted.size === 0 && performance.now() < this.#serveUntil;
  }

  get hasUnsent() {
    return this.#unsent.size > 0 || this.topics.hasUnsent || this.members.hasUnsent;
  }

  /** Longest pause before the next request, if nothing is unsent. */
  get pauseMs() {
    return this.#pending.size > 0 ? RETRY_MS : Math.min(this.#renewEveryMs, this.members.retryInMs);
  }

  status() {
    const { state, cause } = this.health;
    const changes = this.#unsent.size + this.topics.unsentCount + this.members.unsentCount + this.#inFlight.length;
    return {
      state,
      healthy: state === 'connected' && performance.now() < this.#serveUntil,
      session: this.id,
      error: state === 'connected' ? undefined : cause,
      registrations: this.#registrations,
      pendingChanges: this.#isClosed ? 0 : changes,
      droppedWrites: this.#droppedWrites,
    };
  }

  /** @param {Entry} entry */
  add(entry) {
    this.sockets.set(entry.serial, entry);
    if (entry.anonymous) return;

    this.#registrations++;
    this.#unsent.set(entry.serial, registration(entry));
    this.onChange();
  }

  /**
   * @param {Entry} entry
   * @param {EndReason | undefined} reason for watches and the history; none if the client has left
   */
  remove(entry, reason = this.draining ? 'drained' : undefined) {
    const { serial } = entry;
    if (!this.sockets.delete(serial)) return;

    this.#pending.delete(serial);
    this.#ungranted.delete(serial);
    this.#toNotify.delete(entry);
    for (const name of entry.topics?.keys() ?? []) this.topics.remove(entry, name);
    for (const name of entry.watches?.keys() ?? []) this.rooms.unwatch(entry, name);
    this.members.removeAll(entry);

    // A socket that comes and goes during an outage leaves nothing in the queue.
    if (!entry.anonymous) {
      this.#registrations--;
      const wasUnsent = this.#unsent.delete(serial);
      if (!wasUnsent) this.#unsent.set(serial, { op: 'unregister', serial, reason });
    }

    this.#calls.disconnect(serial);
    this.resume(entry);
    this.onChange();
  }

  /**
   * @param {Entry} entry
   * @param {string} name
   */
  join(entry, name) {
    const membership = this.topics.add(entry, name);
    this.members.update(entry, name);
    if (this.hasUnsent) this.onChange();
    return membership;
  }

  /**
   * @param {Entry} entry
   * @param {string} name
   * @returns {boolean} whether the socket had the topic
   */
  leave(entry, name) {
    if (!this.topics.remove(entry, name)) return false;

    this.rooms.unwatch(entry, name);
    this.members.update(entry, name);
    this.resume(entry);
    if (this.hasUnsent) this.onChange();
    return true;
  }

  /**
   * Notes that a socket enters a room of its framework, which a member rule covers.
   * @param {Entry} entry
   * @param {string} topic
   */
  enterRoom(entry, topic) {
    entry.rooms ??= new Set();
    entry.rooms.add(topic);

    this.members.update(entry, topic);
    if (this.hasUnsent) this.onChange();
  }

  /**
   * @param {Entry} entry
   * @param {string} topic
   */
  leaveRoom(entry, topic) {
    if (!entry.rooms?.delete(topic)) return;

    this.members.update(entry, topic);
    this.resume(entry);
    if (this.hasUnsent) this.onChange();
  }

  /**
   * Finds a socket by the ID of its connection: the number of the session, and the serial.
   * @param {string} id
   */
  find(id) {
    return id.startsWith(this.#prefix) ? this.sockets.get(Number(id.slice(this.#prefix.length))) : undefined;
  }

  /**
   * Whether the directory has this socket, and the lease holds.
   * @param {Entry} entry
   */
  holds(entry) {
    return entry.granted && performance.now() < this.#serveUntil;
  }

  /**
   * Whether this process may write to a socket now.
   * @param {Entry} entry
   */
  serves(entry) {
    return (entry.fields.policy ?? 'multi') === 'multi' || this.holds(entry);
  }

  /**
   * Whether the application may confirm the connection to its client, which it then does.
   * @param {Entry} entry
   */
  admit(entry) {
    if (this.#isKeyRefused && entry.since === undefined && !entry.anonymous) return false;

    const mayServe = this.serves(entry) && (entry.served || this.isOutage);
    entry.served ||= mayServe;
    return mayServe;
  }

  /**
   * Notes that a push has passed a socket by for lack of a lease.
   * @param {Entry} entry
   */
  skip(entry) {
    this.#droppedWrites++;
    if (entry.granted) this.#toNotify.add(entry);
  }

  /**
   * Closes a socket that has no room for a further write.
   * @param {Entry} entry
   */
  evictSlow(entry) {
    this.#droppedWrites++;
    this.#log.refusal('slow', new Error(`a socket of ${entry.fields.user} is closed, because it reads too slowly`));
    this.#evict(entry, CLOSE.slow, 'slow_consumer', 'slow_consumer');
  }

  /**
   * Waits until a condition holds. Returns false if the socket or the session is closed first.
   * @param {Entry | undefined} entry
   * @param {() => boolean} holds is tested after each response, and at `resume`
   */
  async until(entry, holds) {
    while (entry ? this.sockets.has(entry.serial) : !this.#isClosed) {
      if (holds()) return true;

      const waiters = this.#waiters.get(entry) ?? [];
      this.#waiters.set(entry, waiters);
      await new Promise((resolve) => waiters.push(resolve));
    }
    return false;
  }

  /** @param {Entry | undefined} entry */
  resume(entry) {
    for (const resume of this.#waiters.get(entry) ?? []) resume();
    this.#waiters.delete(entry);
  }

  /** Starts the time after which a lack of results is an outage. */
  expectResults() {
    if (this.#isClosed) return;
    this.#cancelOutage ??= setLoopTimeout(OUTAGE_MS, () => {
      this.isOutage = true;
      this.#resumeAll();
    });
  }

  /**
   * Content of the next request.
   * @returns {Batch}
   */
  batch() {
    this.expectResults();
    if (this.#inFlight.length === 0) {
      this.#inFlight = this.#takeUnsent();
      if (this.#inFlight.length > 0) this.#seq++;
    }

    this.#weakenLateTakeovers();

    const ops = this.#inFlight;
    return {
      ops,
      seq: ops.length > 0 ? this.#seq : undefined,
      pending: [...this.#pending].slice(0, CHANGES_MAX),
      member_rules: this.members.rules.isOutdated || undefined,
    };
  }

  /** Changes the operations of the latest batch, so that a late one displaces nobody. */
  #weakenLateTakeovers() {
    for (const [operation, entry] of this.#takeovers) {
      if (isLate(entry)) operation.policy = 'oldest_wins';
    }
  }

  /**
   * Acts on a response.
   * @param {Renewal} answer
   * @param {number} sentAt time of the request, from which the lease counts
   * @param {Batch} [batch] of the request; none for an `attach`
   */
  renew(answer, sentAt, batch) {
    this.#acceptKey();
    this.#answeredAt = performance.now();
    this.#serveUntil = sentAt + answer.serve_ms;
    this.#renewEveryMs = answer.renew_every_ms;
    this.revision = answer.revision;
    if (answer.warning) this.#log.refusal('warning', new Error(answer.warning));

    if (answer.session !== this.id) this.#restart(answer.session);
    else if (batch) this.#apply(answer, batch);
    this.members.learn(answer.member_rules);
    for (const request of answer.requests) this.release(request);

    // A socket without a grant gets the notice with that grant.
    for (const entry of this.#toNotify) {
      if (entry.granted) this.#log.guard(() => entry.client.missed());
    }
    this.#toNotify.clear();

    const wasDraining = this.draining;
    this.draining = answer.draining;
    if (answer.draining && !wasDraining) this.#log.guard(() => this.#onDrain?.());

    this.health.renew(this.#serveUntil - performance.now());
    this.#resumeAll();
  }

  /** Whether the lease may still run. It outlasts the time of serving by one renewal. */
  get mayLive() {
    return this.#serveUntil > 0 && performance.now() < this.#serveUntil + this.#renewEveryMs;
  }

  /** Admits only sockets with a grant until the next response, because bans are unknown. */
  refuseKey() {
    this.#isKeyRefused = true;
  }

  /** Restarts the time of an outage, or waiting sockets would be served before their results. */
  #acceptKey() {
    if (!this.#isKeyRefused) return;

    this.#isKeyRefused = false;
    this.#endOutage();
    this.expectResults();
  }

  /** Stops serving exclusive connections until the next response. */
  lapse() {
    this.#serveUntil = 0;
    this.health.lose();
  }

  /** @param {Release} request */
  release({ connection, code, reason = '' }) {
    const entry = this.find(connection);
    if (entry) this.#evict(entry, code, reason, code === CLOSE.superseded ? 'superseded' : 'kicked');
  }

  /** Stops serving everybody. */
  close() {
    this.#isClosed = true;
    this.health.close();
    for (const entry of this.sockets.values()) this.remove(entry);
    // The end of the session removes all sockets at once.
    this.#unsent.clear();
    this.#endOutage();
    this.#resumeAll();
  }

  #forgetMemberRules() {
    if (this.members.rules.version > 0) {
      for (const entry of this.sockets.values()) {
        entry.members = undefined;
        entry.rooms = undefined;
      }
    }
    this.members = this.#newMembers();
  }

  /** @returns {Members} */
  #newMembers() {
    return new Members(this.sockets, () => this.#isRegistering);
  }

  /** Whether a socket of an earlier session is neither granted nor waiting for another server. */
  get #isRegistering() {
    if (this.#ungranted.size > this.#pending.size) return true;
    return [...this.#ungranted].some((serial) => !this.#pending.has(serial));
  }

  #endOutage() {
    this.#cancelOutage?.();
    this.#cancelOutage = undefined;
    this.isOutage = false;
  }

  #takeUnsent() {
    this.#takeovers.clear();
    /** @type {Batch['ops']} */
    const operations = this.topics.take(CHANGES_MAX);
    this.#isRejoining &&= this.topics.hasUnsent;
    if (this.#isRejoining) return operations;

    this.members.takeInto(operations, CHANGES_MAX);

    const max = operations.length + CHANGES_MAX;
    let bytes = 0;
    /** @type {SocketsByUser | undefined} */
    let byUser;

    for (const [serial, operation] of this.#unsent) {
      const entry = this.sockets.get(serial);
      if (entry && isTakeover(entry)) {
        if (entry.arrivedAt > this.#answeredAt) break;
        this.#takeovers.set(operation, entry);
      }
      this.#unsent.delete(serial);

      if (entry && isTakeover(entry) && isLate(entry)) {
        byUser ??= new SocketsByUser(this.sockets.values());
        operations.push(...this.#supersede(byUser.olderThan(entry)));
      }

      bytes += Buffer.byteLength(JSON.stringify(operation));
      operations.push(operation);
      if (operations.length >= max || bytes >= SOCKETS_BYTES_MAX) break;
    }
    return operations;
  }

  /**
   * Closes sockets, and takes the operations that unregister them out of the queue.
   * @param {Entry[]} entries
   */
  #supersede(entries) {
    const operations = [];
    for (const entry of entries) {
      if (this.sockets.has(entry.serial)) this.#evict(entry, CLOSE.superseded, '', 'superseded');

      const operation = this.#unsent.get(entry.serial);
      this.#unsent.delete(entry.serial);
      if (operation) operations.push(operation);
    }
    return operations;
  }

  /**
   * @param {Renewal} answer
   * @param {Batch} batch
   */
  #apply({ results, error, granted }, { ops, pending }) {
    if (!error) {
      this.#endOutage();
      this.settledBatches++;
      this.#inFlight = [];
      for (const [index, operation] of ops.entries()) {
        if ('serial' in operation) this.#settle(operation.serial, results[index] ?? {});
        else if ('topics' in operation) this.#settleTopic(operation, results[index] ?? {});
        else if ('topic' in operation) this.#settleMember(operation, results[index] ?? {});
      }
    }

    for (const [index, serial] of pending.entries()) this.#settle(serial, { granted: granted[index] });
  }

  /**
   * Joins all topics and registers all open sockets in a new session.
   * @param {string} id
   */
  #restart(id) {
    const hadSession = this.id !== undefined;
    if (this.id && !this.#isClosed) this.#log.lostSession(this.id);

    this.id = id;
    this.#prefix = `c${id.slice(1)}-`;
    this.#seq = 0;
    if (this.sockets.size === 0) this.#endOutage();

    this.#pending.clear();
    this.#inFlight = [];
    this.#unsent.clear();
    this.topics.restart();
    this.#forgetMemberRules();
    this.#isRejoining = true;

    for (const entry of this.sockets.values()) {
      if (entry.anonymous) {
        for (const membership of entry.topics?.values() ?? []) membership.isEarly ||= hadSession;
        continue;
      }

      this.#ungranted.add(entry.serial);
      entry.granted = false;
      entry.connection = undefined;
      this.#unsent.set(entry.serial, registration(entry));
    }

    // The connections of these calls have ended with their session.
    this.#calls.disconnectAll();
  }

  /**
   * Notes the result of a registration.
   * @param {number} serial
   * @param {Result} result
   */
  #settle(serial, { granted, pending, error }) {
    const entry = this.sockets.get(serial);
    if (!entry) return;

    if (error) {
      entry.owner = error.owner;
      this.#evict(entry, closeCodeOf(entry, error), error.code);
    } else if (granted) {
      // Between two sessions, and before the first grant, no push was sent here.
      if (entry.served && !entry.granted) this.#toNotify.add(entry);

      entry.granted = true;
      this.members.updateAll(entry);
      entry.served = true;
      entry.since = granted;
      entry.connection = this.#prefix + serial;
      this.#pending.delete(serial);
      this.#ungranted.delete(serial);
    } else if (pending) {
      this.#pending.add(serial);
    }
  }

  /**
   * @param {TopicOperation} operation
   * @param {Result} result
   */
  #settleTopic(operation, { error }) {
    if (!error || operation.op === 'leave') {
      for (const entry of this.topics.confirm(operation)) this.#toNotify.add(entry);
      return;
    }

    const [name] = operation.topics;
    const subscribers = [...this.topics.members(name)];
    const { refusal, misled } = this.topics.refuse(name, error);
    for (const entry of subscribers) {
      this.rooms.unwatch(entry, name);
      this.members.update(entry, name);
    }

    this.#log.refusal(`topic ${error.code}`, refusal);
    for (const { client } of misled) this.#log.guard(() => client.subscriptionsChanged?.(operation.topics, false));
  }

  /**
   * A refusal undoes the new subscriptions of a member. Accepted ones and rooms stay.
   * @param {MemberOperation} operation
   * @param {Result} result
   */
  #settleMember(operation, { error }) {
    if (!error || operation.op === 'leave_member') return this.members.confirm(operation);

    const { topic, user } = operation;
    const text = `${JSON.stringify(user)} is refused as a member of the topic ${JSON.stringify(topic)}: ${error.message}`;

    for (const entry of this.members.refuse(operation)) {
      const membership = entry.topics?.get(topic);
      if (membership && !membership.isAccepted && !entry.rooms?.has(topic)) {
        membership.refusal = this.#log.refusal('member', new SwitchboardError(error.code, text));
        this.leave(entry, topic);
      } else {
        const effect = 'The socket keeps the topic, and lists of members are incomplete';
        this.#log.refusal('unlisted member', new SwitchboardError(error.code, `${text}. ${effect}`));
      }
    }
  }

  /**
   * Stops serving a socket, and then closes it.
   * @param {Entry} entry
   * @param {number} code
   * @param {string} reason for the client
   * @param {EndReason} [endReason] for the directory
   */
  #evict(entry, code, reason, endReason) {
    this.remove(entry, endReason);
    const { read } = new TextEncoder().encodeInto(reason, new Uint8Array(REASON_BYTES_MAX));
    this.#log.guard(() => entry.client.close(code, reason.slice(0, read)));
  }

  #resumeAll() {
    for (const entry of this.#waiters.keys()) this.resume(entry);
  }
}

/**
 * With `since`, a later session does not take the user from a newer socket.
 * @param {Entry} entry
 * @returns {SocketOperation & { since?: number }}
 */
function registration({ serial, since, fields }) {
  return { op: 'register', serial, since, ...fields };
}

/**
 * Close code of a refused socket. A user at the connection limit may come back, as at a gateway.
 * So may a late takeover, which may have been the newest socket.
 * @param {Entry} entry
 * @param {{ code: string, temporary?: boolean }} error
 */
function closeCodeOf(entry, { code, temporary }) {
  if (code === 'connection_limit') return CLOSE.connectionLimit;
  return temporary || (code === 'conflict' && isTakeover(entry)) ? CLOSE.tryAgain : CLOSE.superseded;
}
