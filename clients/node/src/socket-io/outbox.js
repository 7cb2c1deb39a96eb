/** Messages on their way to the cluster: in order and bounded. Both sides learn of each loss. */
import { DEADLINE_MS } from '../cluster.js';
import { SwitchboardError } from '../errors.js';
import { LossReporter, MissedNotices } from '../losses.js';
import { PushQueue } from '../push-queue.js';
import { EncodedPush } from '../registry/stream-pushes.js';
import { PART_BYTES, split } from './parts.js';
import { BASE, TOPICS_MAX, fieldsOf, isAddress } from './routes.js';

/** @import { PushResult, Refused } from '../pushes.js' */

/** Maximum size of the messages that wait. */
const WAITING_BYTES_MAX = 64 * 2 ** 20;

/** Bytes that are counted for a push beside its messages. */
const OVERHEAD = 128;

/** Minimum time between two reports of losses. */
const REPORT_EVERY_MS = 1000;

/** Most time between the messages of a batch, because they share the cutoff of the newest one. */
const BATCH_SPAN_MS = 100;

/** Limits of the pushes in flight. Those for a dead receiver stay there for 3 s. */
const OPEN_MAX = { batches: 8192, bytes: 8 * 2 ** 20 };

/**
 * Push with one or more messages.
 * @typedef {object} OutgoingBatch
 * @property {readonly string[]} topics of its first message, and of all unless it is split
 * @property {string[] | undefined} splitTo topic of each message, if the cluster splits the push
 * @property {string | Buffer[]} content messages with commas between them, or records
 * @property {number} bytes
 * @property {number} messages number of those whose loss nobody else reports
 * @property {number} serial
 * @property {number} since time of its first message
 * @property {number} until time of its last message
 * @property {OnReceipt | undefined} onReceipt
 * @property {OutgoingBatch | undefined} next link of the queue
 */

/**
 * @typedef {(error: SwitchboardError | undefined, sessions: readonly string[]) => void} OnReceipt
 * @typedef {(PushResult | Refused) & { sessions?: string[] }} Result
 * @typedef {(batch: OutgoingBatch, result: Result) => void} Settle
 */

/**
 * Way to the cluster.
 * @typedef {object} Transport
 * @property {(batches: OutgoingBatch[], settle: Settle) => void} send settles each batch later
 * @property {number} splitsFrom number of waiting batches from which one may have messages for
 *   different topics
 * @property {() => boolean} [isUp] whether the cluster is in reach, if the transport knows that
 */

/**
 * @typedef {object} OutboxStatus
 * @property {number} queuedMessages messages for other servers that have no result yet. Each part
 *   of a large message counts
 * @property {number} queuedMessageBytes
 * @property {number} lostMessages total of those that were reported as possibly lost
 */

export class Outbox {
  #counts = { queuedMessages: 0, queuedMessageBytes: 0 };
  #transport;
  #losses;
  #notices;
  /** @type {PushQueue<OutgoingBatch>} */
  #queue = new PushQueue({ bytes: WAITING_BYTES_MAX });
  #isDue = false;
  #isPaused;
  #serial = 0;
  /**
   * Waits for the batches up to a serial, of which `open` have no result.
   * @type {Set<{ serial: number, open: number, resolve: () => void }>}
   */
  #flushes = new Set();

  /**
   * @param {Transport} transport
   * @param {(error: unknown) => void} report
   * @param {boolean} isPaused whether messages wait for `resume`
   */
  constructor(transport, report, isPaused) {
    this.#transport = transport;
    this.#isPaused = isPaused;

    this.#losses = new LossReporter(REPORT_EVERY_MS, (messages, cause) => {
      const text = `${messages} ${messages === 1 ? 'message' : 'messages'} for other servers may be lost: ${cause.message}`;
      report(new SwitchboardError(cause.code, text, { body: { messages } }));
    });
    const send = this.#sendNotice.bind(this);
    this.#notices = new MissedNotices({ send, receiversMax: TOPICS_MAX, everybody: BASE, isUp: transport.isUp });
  }

  /**
   * Queues a message.
   * @param {readonly string[]} topics
   * @param {string | Buffer} encoded JSON, or a record
   * @param {OnReceipt} [onReceipt] learns the result, and then has to report a loss itself
   */
  add(topics, encoded, onReceipt) {
    const bytes = Buffer.byteLength(encoded);
    if (!this.#queue.hasRoomFor(bytes)) {
      const why = `${bytes} bytes do not fit beside the ${this.#queue.bytes} that wait; at most ${WAITING_BYTES_MAX}`;
      const error = new SwitchboardError(bytes > WAITING_BYTES_MAX ? 'too_large' : 'unavailable', why);
      if (onReceipt) return queueMicrotask(() => onReceipt(error, []));

      this.#notices.add(topics);
      return this.lose(1, error);
    }

    if (bytes <= PART_BYTES) return this.#enqueue(topics, encoded, bytes, onReceipt);

    for (const [index, part] of split(encoded).entries()) {
      this.#enqueue(topics, part, part.length, index === 0 ? onReceipt : undefined);
    }
  }

  /** Sends no further notice of a loss. */
  close() {
    this.#notices.stop();
  }

  /** @returns {OutboxStatus} */
  status() {
    return { ...this.#counts, lostMessages: this.#losses.total };
  }

  pause() {
    this.#isPaused = true;
  }

  resume() {
    this.#isPaused = false;
    this.#pump();
  }

  get isIdle() {
    return this.#queue.isIdle;
  }

  /**
   * Waits until the messages so far have their results.
   * @returns {Promise<void>}
   */
  flush() {
    if (this.isIdle) return Promise.resolve();
    return new Promise((resolve) => this.#flushes.add({ ...this.#openBatches(), resolve }));
  }

  /**
   * Gives up the messages that have waited since before a time.
   * @param {number} before
   * @param {SwitchboardError} error
   */
  drop(before, error) {
    while (this.#queue.first && this.#queue.first.since < before) {
      const batch = /** @type {OutgoingBatch} */ (this.#queue.shift());
      this.#uncount(batch);
      this.#fail(batch, error);
    }
  }

  /**
   * Counts a loss, and reports it within a second.
   * @param {number} messages
   * @param {SwitchboardError} error
   */
  lose(messages, error) {
    this.#losses.add(messages, error);
  }

  reportLosses() {
    this.#losses.flush();
  }

  /**
   * @param {readonly string[]} topics
   * @param {string | Buffer} encoded
   * @param {number} bytes
   * @param {OnReceipt | undefined} onReceipt
   */
  #enqueue(topics, encoded, bytes, onReceipt) {
    this.#counts.queuedMessages++;

    const now = performance.now();
    const { last } = this.#queue;
    const hasRoom = last && last.bytes + bytes < PART_BYTES && now - last.since < BATCH_SPAN_MS;
    if (hasRoom && !onReceipt && this.#extend(last, topics, encoded)) {
      this.#queue.grow(last, bytes + 1);
      this.#counts.queuedMessageBytes += bytes + 1;
      last.messages++;
      last.until = now;
      return;
    }

    this.#counts.queuedMessageBytes += bytes + OVERHEAD;
    this.#queue.push({
      topics,
      splitTo: undefined,
      content: typeof encoded === 'string' ? encoded : [encoded],
      bytes: bytes + OVERHEAD,
      messages: onReceipt ? 0 : 1,
      serial: ++this.#serial,
      since: now,
      until: now,
      onReceipt,
      next: undefined,
    });

    if (this.#isDue) return;
    this.#isDue = true;
    process.nextTick(this.#pump);
  }

  /**
   * Adds a further message to a batch.
   * @param {OutgoingBatch} batch
   * @param {readonly string[]} topics
   * @param {string | Buffer} encoded
   * @returns {boolean} false if the message needs a batch of its own
   */
  #extend(batch, topics, encoded) {
    if (typeof encoded === 'string') {
      if (typeof batch.content !== 'string' || !this.#address(batch, topics)) return false;
      batch.content += `,${encoded}`;
    } else {
      if (typeof batch.content === 'string' || !isSame(batch.topics, topics)) return false;
      batch.content.push(encoded);
    }
    return true;
  }

  /**
   * Addresses a further message of a batch with JSON.
   * @param {OutgoingBatch} batch
   * @param {readonly string[]} topics
   * @returns {boolean} false if the message needs a batch of its own
   */
  #address(batch, topics) {
    if (!batch.splitTo && isSame(batch.topics, topics)) return true;
    if (this.#queue.length < this.#transport.splitsFrom || batch.onReceipt || batch.messages >= TOPICS_MAX) return false;
    if (topics.length !== 1 || batch.topics.length !== 1) return false;
    // The fallback of a room would carry an answer in the same push to all servers.
    if (isAddress(topics[0]) !== isAddress(batch.topics[0])) return false;

    batch.splitTo ??= Array(batch.messages).fill(batch.topics[0]);
    batch.splitTo.push(...topics);
    return true;
  }

  #pump = () => {
    this.#isDue = false;
    if (this.#queue.length === 0 || this.#isPaused) return;

    const batches = this.#queue.takeBatch(OPEN_MAX.batches, OPEN_MAX.bytes);
    if (batches.length > 0) this.#transport.send(batches, this.#settle);
  };

  /** @type {Settle} */
  #settle = (batch, result) => {
    if ('error' in result) {
      this.#fail(batch, result.error);
      this.drop(performance.now() - DEADLINE_MS.push, result.error);
    } else {
      if ('unanswered' in result && result.unanswered.length > 0 && batch.messages > 0) {
        this.lose(batch.messages, new SwitchboardError('unknown', `no answer from ${result.unanswered.join(', ')}`));
      }
      batch.onReceipt?.(undefined, result.sessions ?? []);
      if (this.#notices.isDue) this.#notices.send();
    }

    this.#queue.complete(batch);
    this.#uncount(batch);
    this.#pump();
  };

  /**
   * @param {OutgoingBatch} batch
   * @param {SwitchboardError} error
   */
  #fail({ topics, splitTo, messages, onReceipt }, error) {
    if (messages > 0) {
      this.#notices.add(splitTo ?? topics);
      this.lose(messages, error);
    }
    onReceipt?.(error, []);
  }

  #openBatches() {
    return { serial: this.#serial, open: this.#queue.length + this.#queue.inFlight };
  }

  /** @param {OutgoingBatch} batch */
  #uncount({ messages, bytes, serial, onReceipt }) {
    this.#counts.queuedMessages -= onReceipt ? messages + 1 : messages;
    this.#counts.queuedMessageBytes -= bytes;

    for (const flush of this.#flushes) {
      if (serial <= flush.serial) flush.open--;
      if (flush.open > 0) continue;

      this.#flushes.delete(flush);
      flush.resolve();
    }
  }

  /**
   * Tells the servers of these topics of a loss.
   * @param {string[]} topics
   */
  #sendNotice(topics) {
    const notice = JSON.stringify({ kind: 'missed', data: topics });
    const failure = new Promise((resolve) => this.#enqueue(topics, notice, Buffer.byteLength(notice), resolve));

    // A process may stop right after its flush, and the receivers need this notice.
    for (const flush of this.#flushes) Object.assign(flush, this.#openBatches());
    return failure;
  }
}

/**
 * @param {OutgoingBatch} batch
 * @param {boolean} mayLag whether the response may wait for later ones, as that of a split push must
 * @param {string} envelope
 */
export function pushOf({ topics, splitTo, content }, mayLag, envelope) {
  let fields = fieldsOf(splitTo ?? topics);
  if (mayLag) fields += ',"ack":"none"';
  if (splitTo) fields += ',"split":true';
  return new EncodedPush(fields, typeof content === 'string' ? `[${content}]` : Buffer.concat(content), envelope);
}

/**
 * @param {readonly string[]} one
 * @param {readonly string[]} other
 */
function isSame(one, other) {
  return one.length === other.length && one.every((topic, index) => topic === other[index]);
}
