/** Pushes of a process on its stream: in order, bounded, and again after a lost stream. */
import { randomBytes } from 'node:crypto';
import { DEADLINE_MS } from '../cluster.js';
import { SwitchboardError, errorOf, isTransient } from '../errors.js';
import { PushQueue } from '../push-queue.js';
import { copyOfBytes, errorResult, pushResult, pushTerms } from '../pushes.js';
import { ENVELOPE_BYTES } from '../stream.js';
import { LostPushes } from './lost-pushes.js';

/**
 * @import { Cluster } from '../cluster.js'
 * @import { Push, PushOptions, PushResult, Target } from '../pushes.js'
 * @import { Stream } from '../stream.js'
 * @import { Log } from './log.js'
 */

/** Limits of the pushes that wait for the stream. */
const QUEUE_MAX = { pushes: 10_000, bytes: 32 * 2 ** 20 };

/** Size of the pushes in flight from which later ones wait. Renewals queue behind them. */
const OPEN_BYTES_MAX = 8 * 2 ** 20;

/** Shortest time between two checks of the deadlines. All pushes share one timer. */
const SWEEP_MS = 100;

/** Longest time that a timer of Node takes. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Length of a text from which its bytes are counted. Only the carrier judges a shorter push. */
const COUNTED_LENGTH = 4096;

/** Status of a push whose receivers are late. The cluster tells them if it never arrives. */
const LATE = 504;

/**
 * @typedef {object} PendingPush
 * @property {Target | undefined} target none if its sender reports a loss itself
 * @property {SwitchboardError | undefined} failure reason why its caller waits no longer
 * @property {string} body JSON
 * @property {Buffer | undefined} payload
 * @property {number} payloadBytes size as the limit of the carrier counts it
 * @property {number} bytes
 * @property {string} idempotencyKey
 * @property {string} envelope fields beside the `type` of its frame
 * @property {number} deadline
 * @property {boolean} lost whether a stream has closed without its response
 * @property {number} serial number of its latest frame
 * @property {SwitchboardError | undefined} bounce refusal by a carrier that is leaving, after which
 *   the push waits for the next stream
 * @property {boolean} isSettled
 * @property {(result: PushResult) => void} resolve
 * @property {(error: unknown) => void} reject
 * @property {PendingPush | undefined} next link of the queue
 */

/** Push that is encoded already. */
export class EncodedPush {
  /**
   * @param {string} fields with the receiver, and without braces
   * @param {string | Buffer} data JSON, or a binary payload
   * @param {string} [envelope] fields beside the `type` of its frame, with a comma before each
   */
  constructor(fields, data, envelope = '') {
    this.fields = fields;
    this.data = data;
    this.envelope = envelope;
  }
}

export class StreamPushes {
  #log;
  #losses;
  /** Stream for further pushes. @type {Stream | undefined} */
  #stream;
  /** Stream that has the open pushes. @type {Stream | undefined} */
  #carrying;
  /** @type {PushQueue<PendingPush>} */
  #queue = new PushQueue(QUEUE_MAX);
  /**
   * Pushes without a response, in order. The carrier also counts those past their deadline. A `Set`
   * would make the garbage collector copy each of them.
   */
  #open = /** @type {PendingPush[]} */ ([]);
  #keyPrefix = randomBytes(12).toString('base64url');
  #keys = 0;
  #serial = 0;
  /** Highest serial of a push that has its response, and has not bounced. */
  #answeredSerial = 0;
  #unsettled = 0;
  #unsettledBytes = 0;
  /** Timer that also keeps the process alive for the pushes. @type {NodeJS.Timeout | undefined} */
  #sweeper;
  #sweepAt = Infinity;
  #onIdle = () => {};

  /**
   * @param {Log} log
   * @param {Cluster} cluster
   */
  constructor(log, cluster) {
    this.#losses = new LostPushes(cluster, log);
    this.#log = log;
  }

  status() {
    return { queuedPushes: this.#unsettled, queuedPushBytes: this.#unsettledBytes };
  }

  /** Whether all pushes have their results. */
  get isIdle() {
    return this.#unsettled === 0;
  }

  /**
   * Whether this stream has the open pushes, or had the latest ones.
   * @param {Stream} stream
   */
  areOn(stream) {
    return stream === this.#carrying;
  }

  /**
   * @param {Target | {}} target
   * @param {Push} push
   * @param {PushOptions} [options]
   * @returns {Promise<PushResult>}
   */
  send(target, push, options) {
    const signal = options?.signal;
    signal?.throwIfAborted();

    const idempotencyKey = options?.idempotencyKey ?? `${this.#keyPrefix}-${++this.#keys}`;
    const keyJson = options?.idempotencyKey === idempotencyKey ? JSON.stringify(idempotencyKey) : `"${idempotencyKey}"`;
    const { body, payload, payloadBytes, bytes } = encode(target, push, keyJson);
    const now = performance.now();
    const deadline = now + (options?.deadlineMs ?? DEADLINE_MS.push) + (Number(push.timeoutMs) || 0);

    return new Promise((resolve, reject) => {
      /** @type {PendingPush} */
      const pending = {
        target: push instanceof EncodedPush ? undefined : /** @type {Target} */ (target),
        failure: undefined,
        body,
        payload,
        payloadBytes,
        bytes,
        idempotencyKey,
        envelope: envelopeOf(target, push, now),
        deadline,
        lost: false,
        serial: 0,
        bounce: undefined,
        isSettled: false,
        resolve,
        reject,
        next: undefined,
      };

      if (this.isIdle) this.#sweeper?.ref();
      this.#unsettled++;
      this.#unsettledBytes += bytes;
      if (signal) this.#abortOn(pending, signal);
      this.#enqueue(pending);
    });
  }

  /**
   * Sends further pushes on a new stream, once the former one has answered its own.
   * @param {Stream | undefined} stream none lets them wait
   */
  use(stream) {
    this.#stream = stream;
    this.#pump();
  }

  /**
   * Puts the open pushes of a closed stream back at the head of the queue.
   * @param {Stream} stream
   * @param {boolean} [mayHaveArrived]
   */
  lose(stream, mayHaveArrived = true) {
    if (this.#stream === stream) this.#stream = undefined;
    if (this.#carrying !== stream) return;

    this.#requeueOpen(mayHaveArrived);
    this.#changeStream(undefined);
    this.#pump();
  }

  /**
   * Gives up the pushes that wait for a stream.
   * @param {SwitchboardError} error
   */
  giveUpWaiting(error) {
    for (const pending of this.#queue) this.#giveUp(pending, error);
    this.#dropSettled();
  }

  /**
   * Waits until all pushes have their results, and gives the others up after some time.
   * @param {number} ms
   */
  async close(ms) {
    if (this.#unsettled > 0) {
      await new Promise((resolve) => {
        const timer = setTimeout(resolve, ms);
        this.#onIdle = () => {
          clearTimeout(timer);
          resolve(undefined);
        };
      });
    }

    this.#expire(Infinity, 'the registry is closed');
    clearTimeout(this.#sweeper);
    this.#changeStream(undefined);
    await this.#losses.close();
  }

  /**
   * @param {PendingPush} pending
   * @param {AbortSignal} signal
   */
  #abortOn(pending, signal) {
    const { resolve, reject } = pending;
    const abort = () => {
      if (!this.#settle(pending)) return;
      pending.failure = new SwitchboardError('unknown', 'the caller has aborted the push');
      // The push still takes room in the queue, and may hold up a change of the stream.
      this.#sweepBy(0);
      reject(signal.reason);
    };
    signal.addEventListener('abort', abort);

    pending.resolve = (result) => {
      signal.removeEventListener('abort', abort);
      resolve(result);
    };
    pending.reject = (error) => {
      signal.removeEventListener('abort', abort);
      reject(error);
    };
  }

  /** @param {PendingPush} pending */
  #enqueue(pending) {
    if (pending.bytes > QUEUE_MAX.bytes) return this.#refuse(pending, tooLarge(pending.bytes, QUEUE_MAX.bytes));
    if (!this.#queue.hasRoomFor(pending.bytes)) {
      const why = `the queue of pushes is full with ${this.#queue.length} pushes of ${this.#queue.bytes} bytes`;
      this.#giveUp(pending, new SwitchboardError('unavailable', why));
      return this.#reportLoss(pending);
    }

    this.#queue.push(pending);
    this.#sweepBy(pending.deadline);
    this.#pump();
  }

  /**
   * Moves the timer forward if it would miss this deadline.
   * @param {number} deadline
   */
  #sweepBy(deadline) {
    if (deadline >= this.#sweepAt) return;

    const now = performance.now();
    const ms = Math.min(Math.max(deadline - now || 0, SWEEP_MS), TIMER_MS_MAX);
    if (now + ms >= this.#sweepAt) return;

    this.#sweepAt = now + ms;
    clearTimeout(this.#sweeper);
    // A process that wakes reads the responses before it looks at the deadlines.
    this.#sweeper = setTimeout(() => setImmediate(() => this.#sweep()), ms);
  }

  #pump() {
    const stream = this.#stream;
    if (!stream) return;

    if (this.#carrying !== stream) {
      // Pushes on the new stream could overtake those that are open on the former one.
      if (this.#open.some(({ isSettled, bounce }) => !isSettled && !bounce)) return;
      this.#requeueOpen(false);
      this.#changeStream(stream);
    }

    while (this.#queue.maySend(stream.hello.pushes_max, OPEN_BYTES_MAX)) {
      const pending = this.#queue.shift();
      if (!pending) return;
      if (pending.isSettled) this.#reportLoss(pending);
      else this.#transmit(pending, stream);
    }
  }

  /** @param {boolean} mayHaveArrived whether that holds for the pushes without a response */
  #requeueOpen(mayHaveArrived) {
    for (const pending of this.#open) {
      if (!pending.bounce) pending.lost ||= mayHaveArrived;
      // A second attempt would arrive after a later push.
      else if (pending.serial < this.#answeredSerial) this.#giveUp(pending, pending.bounce);
      pending.bounce = undefined;
    }
    this.#queue.requeue(this.#open.filter(({ isSettled }) => !isSettled));
  }

  /** @param {Stream | undefined} stream */
  #changeStream(stream) {
    this.#carrying = stream;
    for (const pending of this.#open.splice(0)) {
      this.#queue.complete(pending);
      this.#reportLoss(pending);
    }
  }

  /**
   * @param {PendingPush} pending
   * @param {Stream} stream
   */
  #transmit(pending, stream) {
    const { push_bytes_max: payloadMax, frame_bytes_max: frameMax } = stream.hello;
    if (pending.payloadBytes > payloadMax) return this.#refuse(pending, tooLarge(pending.payloadBytes, payloadMax));
    if (pending.bytes > frameMax) return this.#refuse(pending, tooLarge(pending.bytes, frameMax));

    pending.serial = ++this.#serial;
    this.#open.push(pending);
    this.#queue.markSent(pending);
    const { body, envelope, payload } = pending;
    stream.request('push', body, (status, response) => this.#respond(pending, stream, status, response), envelope, payload);
  }

  /**
   * @param {PendingPush} pending
   * @param {Stream} stream
   * @param {number} status
   * @param {any} body
   */
  #respond(pending, stream, status, body) {
    // The status 0 stands for a closed stream, whose pushes `lose` queues again.
    if (!status || stream !== this.#carrying) return;

    const error = status < 300 ? undefined : errorOf(body, true, { status });
    // A carrier that stops refuses the pushes that have crossed its `move`.
    if (status === 503 && body.error.applied === 'no' && stream !== this.#stream) {
      pending.bounce = error;
      return this.#pump();
    }

    this.#answeredSerial = Math.max(this.#answeredSerial, pending.serial);
    const result = error ? errorResult(error, pending) : pushResult(body, pending);
    if (this.#open[0] === pending) this.#open.shift();
    else this.#open.splice(this.#open.indexOf(pending), 1);
    this.#queue.complete(pending);

    if (result.outcome === 'refused') this.#refuse(pending, result.error);
    else if (this.#settle(pending)) pending.resolve(result);
    if (isTransient(error) && status !== LATE) this.#reportLoss(pending, error);
    this.#pump();
  }

  #sweep() {
    this.#expire(performance.now(), 'no result before the deadline of the push');
    this.#pump();

    this.#sweepAt = Infinity;
    for (const pending of [...this.#open, ...this.#queue]) {
      if (!pending.isSettled) this.#sweepBy(pending.deadline);
    }
  }

  /**
   * @param {number} now
   * @param {string} why
   */
  #expire(now, why) {
    const isDue = (/** @type {PendingPush} */ pending) => !pending.isSettled && !(pending.deadline > now);
    for (const pending of this.#open) {
      if (isDue(pending)) this.#giveUp(pending, new SwitchboardError('unknown', why));
    }
    for (const pending of this.#queue) {
      if (isDue(pending)) this.#giveUp(pending, new SwitchboardError('unavailable', why));
    }
    this.#dropSettled();
  }

  #dropSettled() {
    const dropped = [...this.#queue].filter(({ isSettled }) => isSettled);
    this.#queue.retain(({ isSettled }) => !isSettled);
    for (const pending of dropped) this.#reportLoss(pending);
  }

  /**
   * Reports a failed push once no stream has it. Until then, a response may show that it arrived.
   * @param {PendingPush} pending
   */
  #reportLoss({ target, failure }, cause = failure) {
    if (target && cause) this.#losses.add(target, cause);
  }

  /**
   * @param {PendingPush} pending
   * @param {SwitchboardError} error
   */
  #giveUp(pending, error) {
    pending.failure = error;
    if (this.#settle(pending)) pending.resolve(/** @type {PushResult} */ (errorResult(error, pending)));
  }

  /**
   * @param {PendingPush} pending
   * @param {SwitchboardError} error
   */
  #refuse(pending, error) {
    if (this.#settle(pending)) pending.reject(this.#log.refusal(`push ${error.code}`, error));
  }

  /**
   * @param {PendingPush} pending
   * @returns {boolean} whether the push still needs its result
   */
  #settle(pending) {
    if (pending.isSettled) return false;

    pending.isSettled = true;
    this.#unsettled--;
    this.#unsettledBytes -= pending.bytes;
    if (this.isIdle) {
      this.#sweeper?.unref();
      this.#onIdle();
    }
    return true;
  }
}

/**
 * @param {Target | {}} target
 * @param {Push} push
 * @param {number} now
 */
function envelopeOf(target, push, now) {
  if (push instanceof EncodedPush) return push.envelope;
  return 'user' in target || 'connection' in target ? '' : beganField(now);
}

/**
 * Field for a push that later subscribers could get.
 * @param {number} time at which the program has asked for the push
 */
export function beganField(time) {
  return `,"began":${Math.ceil(time)}`;
}

/**
 * Encodes a push at once, because the application may change its data afterwards.
 * @param {Target | {}} target
 * @param {Push} push
 * @param {string} key JSON
 */
function encode(target, push, key) {
  const terms = push instanceof EncodedPush ? `,${push.fields}` : membersOf(target) + membersOf(pushTerms(push));
  const fields = `"idempotency_key":${key}${terms}`;

  const content = push instanceof EncodedPush ? push.data : (copyOfBytes(push.data) ?? JSON.stringify(push.data));
  const payload = typeof content === 'object' ? content : undefined;
  const data = typeof content === 'object' ? undefined : content;
  const dataBytes = payload?.length ?? bytesOf(data ?? '');

  return {
    body: data === undefined ? `{${fields}}` : `{${fields},"data":${data}}`,
    payload,
    payloadBytes: payload ? Math.ceil(dataBytes / 3) * 4 : dataBytes,
    bytes: ENVELOPE_BYTES + bytesOf(fields) + dataBytes,
  };
}

/**
 * Fields that have a value, as JSON with a comma before each. This is quicker than a whole object
 * with many `undefined`.
 * @param {Record<string, unknown>} fields whose names need no escapes
 */
function membersOf(fields) {
  let text = '';
  for (const name in fields) {
    const json = fields[name] === undefined ? undefined : JSON.stringify(fields[name]);
    if (json !== undefined) text += `,"${name}":${json}`;
  }
  return text;
}

/** @param {string} text */
function bytesOf(text) {
  return text.length < COUNTED_LENGTH ? text.length : Buffer.byteLength(text);
}

/**
 * @param {number} bytes
 * @param {number} max
 */
function tooLarge(bytes, max) {
  return new SwitchboardError('too_large', `the push is too large: ${bytes} bytes; at most ${max}`, { status: 413 });
}
