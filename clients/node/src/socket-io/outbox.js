/** Messages on their way to the cluster: in order and bounded. Both sides learn of each loss. */
import { DEADLINE_MS } from '../cluster.js';
import { SwitchboardError } from '../errors.js';
import { PART_BYTES, split } from './parts.js';
import { BASE, TOPICS_MAX, isAddress } from './routes.js';

/** @import { PushResult, Refused } from '../pushes.js' */

/** Maximum size of the messages that wait. */
const WAITING_BYTES_MAX = 64 * 2 ** 20;

/** Bytes that are counted for a push beside its messages. */
const OVERHEAD = 128;

/** Minimum time between two reports of losses. */
const REPORT_EVERY_MS = 1000;

/** Interval at which an outbox that owes a notice looks whether it can be sent. */
const NOTICE_EVERY_MS = 1000;

/** Codes of the failures that a later push need not have. */
const TRANSIENT = ['unavailable', 'unknown'];

/**
 * Push with one or more messages.
 * @typedef {object} Parcel
 * @property {readonly string[]} topics of its first message, and of all unless it is split
 * @property {string[] | undefined} splitTo topic of each message, if the cluster splits the push
 * @property {string | Buffer[]} content messages with commas between them, or records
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
 * @property {() => boolean} [isUp] whether the cluster is in reach, if the transport knows that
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
  /** Topics whose servers have not been told of a loss. @type {Set<string>} */
  #untold = new Set();
  /** @type {NodeJS.Timeout | undefined} */
  #noticeTimer;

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
   * @param {string | Buffer} encoded JSON, or a record
   * @param {OnReceipt} [onReceipt] learns the result, and then has to report a loss itself
   */
  add(topics, encoded, onReceipt) {
    const bytes = Buffer.byteLength(encoded);
    if (this.#waitingBytes + bytes > WAITING_BYTES_MAX) {
      const why = `${bytes} bytes do not fit beside the ${this.#waitingBytes} that wait; at most ${WAITING_BYTES_MAX}`;
      const error = new SwitchboardError(bytes > WAITING_BYTES_MAX ? 'too_large' : 'unavailable', why);
      if (onReceipt) return queueMicrotask(() => onReceipt(error, []));
      this.#owe(topics);
      return this.lose(1, error);
    }

    if (bytes <= PART_BYTES) return this.#queue(topics, encoded, bytes, onReceipt);
    split(encoded).forEach((part, index) => this.#queue(topics, part, part.length, index === 0 ? onReceipt : undefined));
  }

  /** Sends no further notice of a loss. */
  close() {
    clearInterval(this.#noticeTimer);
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
   * @param {string | Buffer} encoded
   * @param {number} bytes
   * @param {OnReceipt | undefined} onReceipt
   */
  #queue(topics, encoded, bytes, onReceipt) {
    const last = this.#last;
    if (last && !onReceipt && last.bytes + bytes < PART_BYTES && this.#extend(last, topics, encoded)) {
      last.bytes += bytes + 1;
      last.messages++;
      this.#waitingBytes += bytes + 1;
      return;
    }

    this.#last = {
      topics,
      splitTo: undefined,
      content: typeof encoded === 'string' ? encoded : [encoded],
      bytes: bytes + OVERHEAD,
      messages: onReceipt ? 0 : 1,
      since: performance.now(),
      onReceipt,
      next: undefined,
    };
    if (last) last.next = this.#last;
    else this.#first = this.#last;
    this.#waitingBytes += bytes + OVERHEAD;
    if (this.#isDue) return;
    this.#isDue = true;
    process.nextTick(this.#pump);
  }

  /**
   * Adds a further message to a parcel.
   * @param {Parcel} parcel
   * @param {readonly string[]} topics
   * @param {string | Buffer} encoded
   * @returns {boolean} false if the message needs a parcel of its own
   */
  #extend(parcel, topics, encoded) {
    if (typeof encoded === 'string') {
      if (typeof parcel.content !== 'string' || !this.#address(parcel, topics)) return false;
      parcel.content += `,${encoded}`;
    } else {
      if (typeof parcel.content === 'string' || !isSame(parcel.topics, topics)) return false;
      parcel.content.push(encoded);
    }
    return true;
  }

  /**
   * Addresses a further message of a parcel with JSON.
   * @param {Parcel} parcel
   * @param {readonly string[]} topics
   * @returns {boolean} false if the message needs a parcel of its own
   */
  #address(parcel, topics) {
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
      this.#tellReceivers();
    }
    this.#pump();
    if (!this.#first && this.#open === 0) for (const resolve of this.#onIdle.splice(0)) resolve();
  };

  /**
   * @param {Parcel} parcel
   * @param {SwitchboardError} error
   */
  #fail({ topics, splitTo, messages, onReceipt }, error) {
    if (messages > 0) {
      this.#owe(splitTo ?? topics);
      this.lose(messages, error);
    }
    onReceipt?.(error, []);
  }

  /**
   * Notes that the servers of these topics must learn of a loss.
   * @param {readonly string[]} topics
   */
  #owe(topics) {
    for (const topic of topics) this.#untold.add(topic);
    if (this.#untold.size > TOPICS_MAX) this.#untold = new Set([BASE]);

    const { isUp } = this.#transport;
    if (isUp) this.#noticeTimer ??= setInterval(() => isUp() && this.#tellReceivers(), NOTICE_EVERY_MS).unref();
  }

  #tellReceivers() {
    if (this.#untold.size === 0) return;
    const topics = [...this.#untold];
    this.#untold.clear();

    const notice = JSON.stringify({ kind: 'missed', data: topics });
    this.#queue(topics, notice, Buffer.byteLength(notice), (error) => {
      if (error && TRANSIENT.includes(error.code)) this.#owe(topics);
    });
  }
}

/**
 * @param {readonly string[]} one
 * @param {readonly string[]} other
 */
function isSame(one, other) {
  return one.length === other.length && one.every((topic, index) => topic === other[index]);
}
