/** Messages on their way to the cluster: in order, bounded, and with a report of each loss. */
import { DEADLINE_MS } from '../cluster.js';
import { SwitchboardError } from '../errors.js';
import { PART_BYTES, split } from './parts.js';
import { TOPICS_MAX, isAddress } from './routes.js';

/** @import { PushResult, Refused } from '../pushes.js' */

/** Maximum size of the messages that wait. */
const WAITING_BYTES_MAX = 64 * 2 ** 20;

/** Bytes that are counted for a push beside its messages. */
const OVERHEAD = 128;

/** Minimum time between two reports of losses. */
const REPORT_EVERY_MS = 1000;

/**
 * Push with one or more messages.
 * @typedef {object} Parcel
 * @property {readonly string[]} topics of its first message, and of all unless it is split
 * @property {string[] | undefined} splitTo topic of each message, if the cluster splits the push
 * @property {string} text messages, with commas between them
 * @property {number} bytes
 * @property {number} messages number of those whose loss nobody else reports
 * @property {number} since
 * @property {OnReceipt | undefined} onReceipt
 * @property {Parcel | undefined} next
 */

/**
 * @typedef {(error: SwitchboardError | undefined, sessions: readonly string[]) => void} OnReceipt
 * @typedef {(PushResult | Refused) & { sessions?: string[] }} Result
 */

/**
 * Way to the cluster.
 * @typedef {object} Transport
 * @property {(parcels: Parcel[], settle: (parcel: Parcel, result: Result) => void) => void} send
 *   settles each parcel later
 * @property {number} parcelsMax most parcels in flight
 * @property {number} bytesMax size in flight from which parcels wait
 * @property {boolean} overlaps whether a `send` may begin before the earlier ones are settled
 * @property {boolean} splits whether a parcel may have messages for different topics
 */

export class Outbox {
  #transport;
  #report;
  /** @type {Parcel | undefined} */
  #first;
  /** @type {Parcel | undefined} */
  #last;
  #waitingBytes = 0;
  #open = 0;
  #openBytes = 0;
  #isDue = false;
  #isPaused;
  /** @type {(() => void)[]} */
  #onIdle = [];
  /**
   * Losses since the last report.
   * @type {{ messages: number, error: SwitchboardError } | undefined}
   */
  #lost;
  /** @type {NodeJS.Timeout | undefined} */
  #quiet;

  /**
   * @param {Transport} transport
   * @param {(error: unknown) => void} report
   * @param {boolean} isPaused whether messages wait for `resume`
   */
  constructor(transport, report, isPaused) {
    this.#transport = transport;
    this.#report = report;
    this.#isPaused = isPaused;
  }

  /**
   * Queues a message.
   * @param {readonly string[]} topics
   * @param {string} text
   * @param {OnReceipt} [onReceipt] learns the result, and then has to report a loss itself
   */
  add(topics, text, onReceipt) {
    const bytes = Buffer.byteLength(text);
    if (this.#waitingBytes + bytes > WAITING_BYTES_MAX) {
      const why = `${bytes} bytes do not fit beside the ${this.#waitingBytes} that wait; at most ${WAITING_BYTES_MAX}`;
      const error = new SwitchboardError(bytes > WAITING_BYTES_MAX ? 'too_large' : 'unavailable', why);
      return onReceipt ? queueMicrotask(() => onReceipt(error, [])) : this.lose(1, error);
    }
    if (bytes <= PART_BYTES) return this.#queue(topics, text, bytes, onReceipt);
    split(text).forEach((part, index) => this.#queue(topics, part, part.length, index === 0 ? onReceipt : undefined));
  }

  resume() {
    this.#isPaused = false;
    this.#pump();
  }

  /**
   * Waits until every message has its result.
   * @returns {Promise<void>}
   */
  idle() {
    return new Promise((resolve) => (this.#first || this.#open > 0 ? this.#onIdle.push(resolve) : resolve()));
  }

  /**
   * Gives up the messages that have waited since before a time.
   * @param {number} before
   * @param {SwitchboardError} error
   */
  drop(before, error) {
    while (this.#first && this.#first.since < before) this.#fail(this.#take(), error);
  }

  /**
   * Counts a loss, and reports it within a second.
   * @param {number} messages
   * @param {SwitchboardError} error
   */
  lose(messages, error) {
    this.#lost = { messages: messages + (this.#lost?.messages ?? 0), error };
    if (!this.#quiet) this.reportLosses();
  }

  reportLosses() {
    const lost = this.#lost;
    clearTimeout(this.#quiet);
    this.#lost = undefined;
    this.#quiet = lost && setTimeout(() => this.reportLosses(), REPORT_EVERY_MS).unref();
    if (!lost) return;
    const { messages, error } = lost;
    const text = `${messages} ${messages === 1 ? 'message' : 'messages'} for other servers may be lost: ${error.message}`;
    this.#report(new SwitchboardError(error.code, text, { body: { messages } }));
  }

  /**
   * @param {readonly string[]} topics
   * @param {string} text
   * @param {number} bytes
   * @param {OnReceipt | undefined} onReceipt
   */
  #queue(topics, text, bytes, onReceipt) {
    const last = this.#last;
    if (last && !onReceipt && last.bytes + bytes < PART_BYTES && this.#extend(last, topics)) {
      last.text += `,${text}`;
      last.bytes += bytes + 1;
      last.messages++;
      this.#waitingBytes += bytes + 1;
      return;
    }
    const [since, messages] = [performance.now(), onReceipt ? 0 : 1];
    this.#last = { topics, splitTo: undefined, text, bytes: bytes + OVERHEAD, messages, since, onReceipt, next: undefined };
    if (last) last.next = this.#last;
    else this.#first = this.#last;
    this.#waitingBytes += bytes + OVERHEAD;
    if (this.#isDue) return;
    this.#isDue = true;
    process.nextTick(this.#pump);
  }

  /**
   * Addresses a further message of a parcel.
   * @param {Parcel} parcel
   * @param {readonly string[]} topics
   * @returns {boolean} false if the message needs a parcel of its own
   */
  #extend(parcel, topics) {
    if (!parcel.splitTo && isSame(parcel.topics, topics)) return true;
    if (!this.#transport.splits || parcel.onReceipt || parcel.messages >= TOPICS_MAX) return false;
    if (topics.length !== 1 || parcel.topics.length !== 1) return false;
    // The fallback of a room would carry an answer in the same push to all servers.
    if (isAddress(topics[0]) !== isAddress(parcel.topics[0])) return false;
    (parcel.splitTo ??= Array(parcel.messages).fill(parcel.topics[0])).push(...topics);
    return true;
  }

  #take() {
    const parcel = /** @type {Parcel} */ (this.#first);
    [this.#first, parcel.next] = [parcel.next, undefined];
    if (!this.#first) this.#last = undefined;
    this.#waitingBytes -= parcel.bytes;
    return parcel;
  }

  #pump = () => {
    this.#isDue = false;
    const { parcelsMax, bytesMax, overlaps } = this.#transport;
    if (!this.#first || this.#isPaused || (this.#open > 0 && !overlaps)) return;
    const parcels = [];
    while (this.#first && this.#open < parcelsMax && this.#openBytes < bytesMax) {
      this.#open++;
      this.#openBytes += this.#first.bytes;
      parcels.push(this.#take());
    }
    if (parcels.length > 0) this.#transport.send(parcels, this.#settle);
  };

  /** @type {(parcel: Parcel, result: Result) => void} */
  #settle = (parcel, result) => {
    this.#open--;
    this.#openBytes -= parcel.bytes;
    if ('error' in result) {
      this.#fail(parcel, result.error);
      this.drop(performance.now() - DEADLINE_MS.push, result.error);
    } else {
      if ('unanswered' in result && result.unanswered.length > 0 && parcel.messages > 0)
        this.lose(parcel.messages, new SwitchboardError('unknown', `no answer from ${result.unanswered.join(', ')}`));
      parcel.onReceipt?.(undefined, result.sessions ?? []);
    }
    this.#pump();
    if (!this.#first && this.#open === 0) for (const resolve of this.#onIdle.splice(0)) resolve();
  };

  /**
   * @param {Parcel} parcel
   * @param {SwitchboardError} error
   */
  #fail({ messages, onReceipt }, error) {
    if (messages > 0) this.lose(messages, error);
    onReceipt?.(error, []);
  }
}

/**
 * @param {readonly string[]} one
 * @param {readonly string[]} other
 */
function isSame(one, other) {
  return one.length === other.length && one.every((topic, index) => topic === other[index]);
}
