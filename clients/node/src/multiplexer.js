/**
 * Lookups and pushes of a service on one stream for each address. The stream carries a single
 * attempt, which ends as it would on its HTTP route. Deadlines, retries and results stay with the
 * call.
 */
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';
import { SwitchboardError, errorOf } from './errors.js';
import { GOING_AWAY, SessionlessStream } from './sessionless.js';
import { OPEN_MS } from './stream.js';

/**
 * @import { Endpoint } from './endpoint.js'
 * @import { Frame } from './frames.js'
 */

/** Time after an attempt in which a further one opens a stream. */
const RECENT_MS = 5000;

/** Time for which attempts take their routes after a stream has failed to open. */
const FALLBACK_MS = 5000;

/** `Retry-After` that the API sends with 429 and 503. A response frame has no headers. */
const RETRY_AFTER_MS = 1000;

/** Longest time that a timer of Node takes. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/**
 * @typedef {object} Attempt
 * @property {Frame} frame
 * @property {number} withinMs
 * @property {number} deadline
 * @property {SessionlessStream | undefined} stream none until the frame is written
 * @property {number} index place among the open attempts; -1 after its end
 * @property {(answer: any) => void} resolve
 * @property {(error: unknown) => void} reject
 */

export class Multiplexer {
  #endpoint;
  #headers;
  #onMove;
  /** Stream for further frames. @type {SessionlessStream | undefined} */
  #current;
  /** Turn of the addresses in which that stream was opened. */
  #turn = 0;
  /** Former streams, and their numbers of attempts. @type {Map<SessionlessStream, number>} */
  #retired = new Map();
  #isOpening = false;
  #lastAttemptAt = -Infinity;
  #recentMs = RECENT_MS;
  #fallbackUntil = -Infinity;
  /** Attempts without a result, in no order. @type {Attempt[]} */
  #open = [];
  /** Attempts that are not written, in order. Some may have ended. @type {Attempt[]} */
  #waiting = [];
  #isFlushDue = false;
  /** Timer of all deadlines. It keeps the process alive. @type {NodeJS.Timeout | undefined} */
  #sweeper;
  #sweepAt = Infinity;

  /**
   * @param {Endpoint} endpoint
   * @param {object} headers
   * @param {(turn: number) => void} onMove
   */
  constructor(endpoint, headers, onMove) {
    this.#endpoint = endpoint;
    this.#headers = headers;
    this.#onMove = onMove;
  }

  /**
   * Makes one attempt. Has no result if the attempt was not sent, and has to take its route.
   * @param {Frame} frame
   * @param {number} now
   * @param {number} ms
   * @param {AbortSignal | undefined} signal
   * @returns {Promise<any> | undefined}
   */
  send(frame, now, ms, signal) {
    signal?.throwIfAborted();

    const isRecent = now - this.#lastAttemptAt < this.#recentMs;
    this.#lastAttemptAt = now;
    if (!isRecent && this.#current?.isStale) this.#retire(this.#current);
    if (!this.#current && (!isRecent || now < this.#fallbackUntil)) return undefined;

    return new Promise((resolve, reject) => {
      const index = this.#open.length;
      const withinMs = Math.min(ms || 1, TIMER_MS_MAX);
      /** @type {Attempt} */
      const attempt = { frame, withinMs, deadline: now + withinMs, stream: undefined, index, resolve, reject };
      if (signal) this.#abortOn(attempt, signal);

      this.#open.push(attempt);
      this.#waiting.push(attempt);
      this.#sweepBy(this.#dueAt(attempt));
      if (index === 0) this.#sweeper?.ref();
      this.#flushSoon();
    });
  }

  /** Closes the streams, which fails the attempts on them. */
  close() {
    this.#lastAttemptAt = -Infinity;
    for (const stream of [this.#current, ...this.#retired.keys()]) stream?.close();
    this.#releaseWaiting();
  }

  /**
   * @param {Attempt} attempt
   * @param {AbortSignal} signal
   */
  #abortOn(attempt, signal) {
    const { resolve, reject } = attempt;
    const abort = () => this.#fail(attempt, signal.reason);
    signal.addEventListener('abort', abort);

    attempt.resolve = (answer) => {
      signal.removeEventListener('abort', abort);
      resolve(answer);
    };
    attempt.reject = (error) => {
      signal.removeEventListener('abort', abort);
      reject(error);
    };
  }

  #flushSoon() {
    if (this.#isFlushDue || this.#waiting.length === 0) return;
    this.#isFlushDue = true;
    setImmediate(this.#flush);
  }

  #flush = () => {
    this.#isFlushDue = false;
    // A failure at one address of a name leads all requests to the next one.
    if (this.#current && this.#turn !== this.#endpoint.addresses.turn) this.#retire(this.#current);

    const stream = this.#current;
    if (stream) stream.writeAtOnce(() => this.#transmitWaiting(stream));
    else this.#openStream();
  };

  /** @param {SessionlessStream} stream */
  #transmitWaiting(stream) {
    const now = performance.now();
    let taken = 0;
    for (const attempt of this.#waiting) {
      if (stream.openRequests >= stream.hello.pushes_max) break;
      taken++;
      if (attempt.index >= 0 && attempt.deadline > now) this.#transmit(attempt, stream);
    }

    this.#waiting = this.#waiting.slice(taken);
  }

  /**
   * @param {Attempt} attempt
   * @param {SessionlessStream} stream
   */
  #transmit(attempt, stream) {
    const { type, body, envelope } = attempt.frame;
    attempt.stream = stream;
    stream.request(type, body, (status, answer) => this.#respond(attempt, stream, status, answer), envelope);
  }

  /**
   * @param {Attempt} attempt
   * @param {SessionlessStream} stream
   * @param {number} status 0 for a closed stream, whose attempts have failed already
   * @param {any} body
   */
  #respond(attempt, stream, status, body) {
    if (status >= 300) {
      const retryAfterMs = status === 429 || status === 503 ? RETRY_AFTER_MS : undefined;
      this.#fail(attempt, errorOf(body, attempt.frame.type === 'push', { status, retryAfterMs }));
      if (status === 503 || status === 504) this.#retire(stream);
    } else if (this.#end(attempt)) {
      attempt.resolve(body);
    }
    this.#flushSoon();
  }

  async #openStream() {
    if (this.#isOpening || this.#open.every(({ stream }) => stream)) return;

    this.#isOpening = true;
    const { turn } = this.#endpoint.addresses;
    // The route names the cause of a failure. A bundle may even lack the WebSocket.
    const stream = await SessionlessStream.open(this.#endpoint, this.#headers, this.#handlers, OPEN_MS).catch(() => {});
    this.#isOpening = false;

    const wasClosed = this.#lastAttemptAt === -Infinity;
    if (stream && !stream.isClosed && !stream.isLeaving && !wasClosed) {
      this.#current = stream;
      this.#turn = turn;
      // A stream that closes before the next attempt costs more than the route.
      this.#recentMs = Math.min(RECENT_MS, stream.idleMs);
      return this.#flush();
    }

    if (stream?.isLeaving) this.#onMove(turn);
    stream?.close();
    this.#fallbackUntil = performance.now() + FALLBACK_MS;
    this.#releaseWaiting();
  }

  /** Sends the attempts that are not written to their routes. */
  #releaseWaiting() {
    for (const attempt of this.#waiting.splice(0)) {
      if (this.#end(attempt)) attempt.resolve(undefined);
    }
  }

  /** @type {import('./stream.js').StreamHandlers<SessionlessStream>} */
  #handlers = {
    doubt: (stream) => {
      if (stream !== this.#current) return;
      this.#retire(stream);
      if (stream.isLeaving) this.#onMove(this.#turn);
    },

    closed: (stream, code, reason) => {
      if (stream === this.#current) this.#current = undefined;
      this.#retired.delete(stream);

      const why = `the stream was closed with ${code} ${reason}`.trim();
      for (const attempt of this.#open.filter((one) => one.stream === stream)) {
        this.#fail(attempt, code === GOING_AWAY ? new SwitchboardError('unavailable', why) : unanswered(attempt, why));
      }
      this.#flushSoon();
    },
  };

  /**
   * Sends no further frame on a stream, and closes it after its last attempt.
   * @param {SessionlessStream} stream
   */
  #retire(stream) {
    if (stream !== this.#current) return;

    this.#current = undefined;
    this.#noteRetired(stream, this.#open.filter((attempt) => attempt.stream === stream).length);
    this.#flushSoon();
  }

  /**
   * @param {SessionlessStream} stream
   * @param {number} attempts
   */
  #noteRetired(stream, attempts) {
    if (attempts > 0) this.#retired.set(stream, attempts);
    else stream.close();
  }

  /**
   * Time at which an attempt waits no longer. Without a stream, its route gets half of the time.
   * @param {Attempt} attempt
   */
  #dueAt({ stream, deadline, withinMs }) {
    return stream || this.#current ? deadline : deadline - withinMs / 2;
  }

  /**
   * Moves the timer forward if it would miss this time.
   * @param {number} time
   */
  #sweepBy(time) {
    if (time >= this.#sweepAt) return;

    this.#sweepAt = time;
    clearTimeout(this.#sweeper);
    const ms = Math.max(Math.ceil(time - performance.now()), 1);
    // A process that wakes reads the responses before it looks at the deadlines.
    this.#sweeper = setTimeout(() => setImmediate(this.#sweep), ms);
  }

  #sweep = () => {
    const now = performance.now();
    for (const attempt of this.#open.filter((one) => !(this.#dueAt(one) > now))) this.#expire(attempt, now);
    this.#waiting = this.#waiting.filter(({ index }) => index >= 0);

    this.#sweepAt = Infinity;
    this.#sweepBy(this.#open.reduce((time, attempt) => Math.min(time, this.#dueAt(attempt)), Infinity));
  };

  /**
   * @param {Attempt} attempt
   * @param {number} now
   */
  #expire(attempt, now) {
    if (attempt.deadline > now) {
      if (this.#end(attempt)) attempt.resolve(undefined);
      return;
    }

    this.#fail(attempt, unanswered(attempt, `no response within ${Math.round(attempt.withinMs)} ms`));
    if (attempt.stream) this.#retire(attempt.stream);
  }

  /**
   * @param {Attempt} attempt
   * @param {unknown} error
   */
  #fail(attempt, error) {
    if (this.#end(attempt)) attempt.reject(error);
  }

  /**
   * @param {Attempt} attempt
   * @returns {boolean} whether the attempt still needs its result
   */
  #end(attempt) {
    const { index, stream } = attempt;
    if (index < 0) return false;

    const last = /** @type {Attempt} */ (this.#open.pop());
    if (last !== attempt) this.#open[index] = last;
    last.index = index;
    attempt.index = -1;
    if (this.#open.length === 0) this.#sweeper?.unref();

    const attempts = stream !== this.#current && stream && this.#retired.get(stream);
    if (attempts) this.#noteRetired(stream, attempts - 1);
    return true;
  }
}

/**
 * @param {Attempt} attempt
 * @param {string} why
 */
function unanswered({ frame, stream }, why) {
  return new SwitchboardError(stream && frame.type === 'push' ? 'unknown' : 'unavailable', why);
}
