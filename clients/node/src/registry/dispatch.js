/** Dispatch of what the cluster delivers to a process: pushes, calls, notices and releases. */
import { Deliveries, isSlow } from './deliveries.js';
import { withTrace } from '../trace.js';

/**
 * @import { Message, Receipt, Receiver } from './deliveries.js'
 * @import { Log } from './log.js'
 * @import { OpenCalls } from './open-calls.js'
 * @import { Entry } from './registration.js'
 * @import { Session } from './session.js'
 */

/** @typedef {{ delivered: number, acked: number, failed: number, excepted: number }} Counts */

/** Result of a message that the process has taken. */
export const TAKEN = Object.freeze({ delivered: 1 });

/**
 * Cutoffs of the messages to the process that have come late. An adapter leaves out the sockets
 * that have subscribed since.
 * @type {WeakMap<Message, number>}
 */
export const CUTOFFS = new WeakMap();

export class Dispatcher {
  #session;
  #calls;
  #log;
  #deliveries;
  /** The process as a receiver. No socket has the serial 0. @type {Receiver | undefined} */
  #process;

  /**
   * @param {Session} session
   * @param {OpenCalls} calls
   * @param {Log} log
   * @param {((message: Message) => unknown) | undefined} onMessage
   */
  constructor(session, calls, log, onMessage) {
    this.#session = session;
    this.#calls = calls;
    this.#log = log;
    this.#deliveries = new Deliveries(log.error);
    if (!onMessage) return;

    const push = (/** @type {Message} */ message) => {
      log.guard(() => onMessage(message));
      return true;
    };
    this.#process = { serial: 0, client: { push } };
  }

  get queuedWrites() {
    return this.#deliveries.queued;
  }

  /**
   * Starts a delivery at once, and returns its result, or a promise if that takes a wait.
   * @param {any} body
   * @param {AbortSignal} [signal] aborts when the caller of a call gives up
   * @returns {object | Promise<object>}
   */
  deliver(body, signal) {
    switch (body.kind) {
      case 'connections':
        return this.#push(body);
      case 'topic':
        return this.#broadcast(body, body.topic, this.#subscribers(body));
      case 'topics':
        return this.#toTopics(body);
      case 'all':
        return this.#broadcast(body, undefined, this.#connections(body));
      case 'session':
        return this.#toProcess(body);
      case 'call':
        return andThen(this.#takeCall(body, signal), (call) => ({ call }));
      case 'release':
        this.#session.release(body);
        break;
      case 'missed':
        this.tellMissed(body);
        break;
    }
    return { results: [] };
  }

  /**
   * @param {any} call
   * @param {AbortSignal} [signal]
   * @returns {object | Promise<object>}
   */
  #takeCall(call, signal) {
    const entry = this.#session.find(call.connection);
    if (!entry) return { status: 'gone' };
    return this.#session.serves(entry) ? this.#calls.pass(call, entry, signal) : { status: 'fenced' };
  }

  /** @param {any} push */
  #push(push) {
    /** @type {string[]} */
    const ids = push.connections ?? [];
    const targets = ids.map((id) => this.#target(this.#session.find(id)));
    return andThen(this.#deliveries.write(push, messageOf(push), targets), (receipts) => ({
      results: receipts.map((receipt, index) => ({ connection: ids[index], ...receipt })),
    }));
  }

  /** @param {any} push */
  #toProcess(push) {
    if (!this.#process) return { delivered: 0, failed: 1 };

    const message = messageOf(push);
    if (push.cutoff !== undefined) CUTOFFS.set(message, push.cutoff);
    return andThen(this.#deliveries.write(push, message, [this.#process]), ([receipt]) =>
      receipt?.status === 'written' ? TAKEN : { delivered: 0, failed: 1 },
    );
  }

  /** @param {{ cutoff?: number }} push */
  #connections({ cutoff = Infinity }) {
    return [...this.#session.sockets.values()].filter(({ anonymous, arrivedAt }) => !anonymous && arrivedAt <= cutoff);
  }

  /** @param {{ topic: string, except_topics?: string[], cutoff?: number }} push */
  #subscribers({ topic, except_topics: others, cutoff }) {
    const members = this.#session.topics.membersAt(topic, cutoff);
    return others ? members.filter((entry) => !others.some((other) => entry.topics?.has(other))) : members;
  }

  /**
   * Writes to each subscriber once, under the first topic that it had at the cutoff.
   * @param {{ topics: string[], cutoff?: number }} push
   */
  async #toTopics(push) {
    /** @type {Set<Entry>} */
    const reached = new Set();
    const parts = push.topics.map((topic) => {
      const entries = this.#session.topics.membersAt(topic, push.cutoff).filter((entry) => !reached.has(entry));
      for (const entry of entries) reached.add(entry);
      return entries.length > 0 ? this.#broadcast(push, topic, entries) : undefined;
    });

    const all = await Promise.all(parts);
    const sum = (/** @type {keyof Counts} */ name) => all.reduce((total, part) => total + (part?.[name] ?? 0), 0);
    return { delivered: sum('delivered'), acked: sum('acked'), failed: sum('failed'), excepted: sum('excepted') };
  }

  /**
   * @param {any} push
   * @param {string | undefined} topic
   * @param {Entry[]} entries
   * @returns {Counts | Promise<Counts>}
   */
  #broadcast(push, topic, entries) {
    /** @type {{ except?: string[], devices?: string[] }} */
    const { except, devices } = push;
    const meant = entries.filter(
      ({ anonymous, fields }) => anonymous !== 'holder' && (!devices?.length || devices.includes(fields.device ?? '')),
    );
    const excepted = except && new Set(except.map((id) => this.#session.find(id)));
    const targets = (excepted ? meant.filter((one) => !excepted.has(one)) : meant).map((one) => this.#target(one));

    return andThen(this.#deliveries.write(push, messageOf(push, topic), targets), (receipts) => {
      const acked = count(receipts, 'acked');
      const written = count(receipts, 'written');
      const delivered = acked + written;
      return { delivered, acked, failed: receipts.length - delivered, excepted: meant.length - targets.length };
    });
  }

  /**
   * @param {Entry | undefined} entry
   * @returns {Entry | Receipt}
   */
  #target(entry) {
    if (!entry) return { status: 'gone' };
    if (isSlow(entry)) {
      this.#session.evictSlow(entry);
      return { status: 'slow' };
    }
    if (this.#session.serves(entry)) return entry;

    this.#session.skip(entry);
    return { status: 'fenced' };
  }

  /** @param {{ connections?: string[], topics?: string[], all?: boolean }} notice */
  tellMissed({ connections = [], topics = [], all }) {
    const session = this.#session;
    const entries = new Set(all ? session.sockets.values() : connections.map((id) => session.find(id)));
    for (const topic of topics) {
      for (const entry of session.topics.members(topic)) entries.add(entry);
    }

    for (const entry of entries) {
      if (entry) this.#log.guard(() => entry.client.missed());
    }
  }
}

/**
 * @param {Message} push
 * @param {string} [topic]
 * @returns {Message}
 */
function messageOf({ event, data, from, trace }, topic) {
  const message = topic === undefined ? { event, data } : { event, topic, data };
  return withTrace(from ? { ...message, from } : message, trace);
}

/**
 * @param {Receipt[]} receipts
 * @param {Receipt['status']} status
 */
function count(receipts, status) {
  return receipts.reduce((total, receipt) => total + Number(receipt.status === status), 0);
}

/**
 * Maps a value at once, or a promise when it has its value.
 * @template T, U
 * @param {T | Promise<T>} value
 * @param {(value: T) => U} map
 * @returns {U | Promise<U>}
 */
function andThen(value, map) {
  return value instanceof Promise ? value.then(map) : map(value);
}
