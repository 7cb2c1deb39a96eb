/** Stream of a session: its deliveries and queries, their results, and the credit for them. */
import { ENVELOPE_BYTES, Stream } from '../stream.js';
import { traceOf } from '../trace.js';
import { TAKEN } from './dispatch.js';
import { RemoteClock } from './remote-clock.js';

/** Limits of the deferred results: those for which no sender waits. */
const DEFERRED_MAX = { ms: 100, results: 128 };

/** Wait after which these results join a write that happens anyway. */
const JOIN_AFTER_MS = 70;

/** Pause after which a frame does not wait for the end of the turn of the event loop. */
const QUIET_MS = 5;

/**
 * @typedef {object} SessionHandlers
 * @property {(body: any, signal?: AbortSignal) => object | Promise<object>} deliver
 * @property {(body: any, signal: AbortSignal) => Promise<object>} query
 * @property {(body: any) => void} member
 * @property {(stream: SessionStream) => void} cutover the carrier wants all earlier streams closed
 * @property {(error: unknown) => void} error
 * @typedef {SessionHandlers & import('../stream.js').StreamHandlers<SessionStream>} StreamHandlers
 */

export class SessionStream extends Stream {
  #handlers;
  /** Calls and queries without a result, by `seq`. @type {Map<number, AbortController>} */
  #cancellable = new Map();
  #carrierClock = new RemoteClock();
  #received = 0;
  #acknowledged = 0;
  #isFlushDue = false;
  /** Time of the first frame of the latest write. */
  #dueSince = 0;
  /** Results that wait for further ones. @type {string[]} */
  #deferred = [];
  /** @type {NodeJS.Timeout | undefined} */
  #deferredTimer;
  #deferredSince = 0;

  /**
   * @param {unknown} socket
   * @param {StreamHandlers} handlers
   * @param {number} openMs
   */
  constructor(socket, handlers, openMs) {
    super(socket, handlers, openMs);
    this.#handlers = handlers;
  }

  /** Own end of the socket, as `host:port`. Not every runtime names it. */
  get localAddress() {
    const { localAddress: host, localPort: port } = this.tcp ?? {};
    if (!host || !port) return undefined;
    return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
  }

  /**
   * @override
   * @type {Stream['request']}
   */
  request(type, body, onResponse, envelope, payload) {
    if (type === 'end') this.#sendDeferred();
    const fields = type === 'sync' ? `,"clock":${Math.floor(performance.now())}` : envelope;
    super.request(type, body, onResponse, fields, payload);
  }

  /** @param {number} watch */
  unwatch(watch) {
    if (!this.isClosed) this.send(`{"type":"unwatch","watch":${watch}}`);
  }

  /**
   * @override
   * @protected
   * @param {number} code
   * @param {string} reason
   */
  end(code, reason) {
    if (this.isClosed) return;

    this.#sendDeferred();
    super.end(code, reason);
    for (const caller of this.#cancellable.values()) caller.abort();
  }

  /**
   * @override
   * @protected
   * @param {any} frame
   * @param {number} bytes its share of the message
   */
  handle(frame, bytes) {
    if (frame.seq !== undefined) return this.#serve(frame, bytes);
    if (frame.clock !== undefined) this.#carrierClock.observe(frame.clock, performance.now());

    if (frame.type === 'cancel') this.#cancellable.get(frame.re)?.abort();
    else if (frame.type === 'member') this.#handlers.member(frame.body);
    else if (frame.type === 'cutover') this.#handlers.cutover(this);
    else super.handle(frame, bytes);
  }

  /**
   * @param {{ type: string, seq: number, body: any }} frame
   * @param {number} bytes
   */
  #serve(frame, bytes) {
    const { type, seq, body } = frame;
    this.#received = seq;
    if (type !== 'deliver' && type !== 'query') return this.#answer(seq, {});

    body.bytes = bytes;
    if (body.cutoff !== undefined) body.cutoff = this.#passed(body.cutoff);
    if ('traceparent' in frame) body.trace = traceOf(frame);
    if (typeof body.data_b64 === 'string') body.data = Buffer.from(body.data_b64, 'base64');

    const caller = type === 'query' || body.kind === 'call' ? new AbortController() : undefined;
    const result =
      caller && type === 'query'
        ? this.#handlers.query(body, caller.signal)
        : this.#handlers.deliver(body, caller?.signal);
    if (!(result instanceof Promise)) return this.#answer(seq, result, body.kind === 'session' && body.ack === 'none');

    if (caller) this.#cancellable.set(seq, caller);
    // The acknowledgement is needless if the result comes in this turn.
    this.#flushSoon(false);
    result
      .catch((error) => {
        this.#handlers.error(error);
        return {};
      })
      .then((answer) => {
        this.#cancellable.delete(seq);
        if (!caller?.signal.aborted) this.#answer(seq, answer);
      });
  }

  /**
   * Converts the cutoff of a broadcast to the own clock. Only a late broadcast keeps one.
   * @param {number} cutoff
   */
  #passed(cutoff) {
    const local = this.#carrierClock.local(cutoff);
    return local < performance.now() ? local : undefined;
  }

  /**
   * @param {number} seq
   * @param {object} body
   * @param {boolean} [mayWait]
   */
  #answer(seq, body, mayWait) {
    if (this.isClosed) return;
    this.#acknowledged = Math.max(this.#acknowledged, seq);

    const text = isWritten(body) ? '"written"' : encodeResult(body, this.hello.frame_bytes_max - ENVELOPE_BYTES);
    const frame = `{"type":"result","re":${seq},"body":${text}}`;

    if (!mayWait) return this.send(frame);

    this.#deferred.push(frame);
    if (this.#deferred.length >= DEFERRED_MAX.results) {
      this.#sendDeferred();
    } else if (!this.#deferredTimer) {
      this.#deferredTimer = setTimeout(this.#sendDeferred, DEFERRED_MAX.ms);
      this.#deferredSince = performance.now();
    }
  }

  #sendDeferred = () => {
    clearTimeout(this.#deferredTimer);
    this.#deferredTimer = undefined;
    for (const frame of this.#deferred.splice(0)) this.send(frame);
  };

  /**
   * @override
   * @protected
   * @param {string | Buffer} frame
   */
  send(frame) {
    this.#flushSoon(true);
    super.send(frame);
  }

  /**
   * Gathers the frames of one turn of the event loop into one write.
   * @param {boolean} mayHurry whether a quiet stream writes right after the current callback
   */
  #flushSoon(mayHurry) {
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;

    const now = performance.now();
    if (mayHurry && now - this.#dueSince >= QUIET_MS) process.nextTick(this.#flush);
    else setImmediate(this.#flush);
    this.#dueSince = now;
  }

  #flush = () => {
    if (this.isClosed) return;
    if (this.#deferredTimer && this.#dueSince - this.#deferredSince >= JOIN_AFTER_MS) this.#sendDeferred();

    if (this.#received > this.#acknowledged) this.send(`{"type":"ack","seq":${this.#received}}`);
    this.#acknowledged = this.#received;
    this.write();
    this.#isFlushDue = false;
  };
}

/**
 * Whether a result says no more than that each receiver has the message.
 * @param {{ results?: { status: string }[] }} body
 */
function isWritten(body) {
  return body === TAKEN || (Boolean(body.results?.length) && body.results?.every(({ status }) => status === 'written'));
}

/**
 * JSON of a result. It leaves out the replies of clients if they would break the stream.
 * @param {any} body
 * @param {number} bytesMax
 */
function encodeResult(body, bytesMax) {
  let code = 'too_large';
  try {
    const text = JSON.stringify(body);
    if (text.length * 3 <= bytesMax || Buffer.byteLength(text) <= bytesMax) return text;
  } catch {
    code = 'invalid';
  }

  const error = { code, message: `the answer is no JSON of at most ${bytesMax} bytes` };
  if (body.call) return JSON.stringify({ call: { status: 'answered', error } });

  const bare = (/** @type {any} */ one) => ('reply' in one ? { ...one, reply: undefined, reply_error: code } : one);
  return JSON.stringify({ results: body.results?.map(bare) });
}
