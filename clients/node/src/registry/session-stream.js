/** One session stream: the WebSocket to a carrier, its frames, and its signs of life. */
import { describe } from '../endpoint.js';
import { SwitchboardError, errorBody, errorOf } from '../errors.js';
import { TAKEN } from './dispatch.js';
import { setLoopTimeout } from './loop-timeout.js';
import { RemoteClock } from './remote-clock.js';
import { traceOf } from './trace.js';

/**
 * @import { IncomingMessage } from 'node:http'
 * @import { Socket } from 'node:net'
 */

/** Checks for silence in each heartbeat. */
const CHECKS_PER_HEARTBEAT = 4;

/** Number of failed checks that make 2.5 heartbeats. */
const SILENT_CHECKS = 10;

/** Maximum size of the body of a refusal that is read. */
const REFUSAL_BYTES_MAX = 16_384;

/** Most characters in an array of frames. The carrier takes 64 KiB, and a character has up to 3. */
const ARRAY_LENGTH_MAX = 21_000;

/** Limits of the deferred results: those for which no sender waits. */
const DEFERRED_MAX = { ms: 100, results: 128 };

/** Wait after which these results join a write that happens anyway. */
const JOIN_AFTER_MS = 70;

/** Pause after which a frame does not wait for the end of the turn of the event loop. */
const QUIET_MS = 5;

/** Options of `ws` for a text in a buffer, which it writes in one piece with its header. */
const AS_TEXT = { binary: false };

/** Room for the fields of a frame around its body. */
export const ENVELOPE_BYTES = 64;

/**
 * @typedef {{ gateway: string, heartbeat_ms: number, frame_bytes_max: number, pushes_max: number,
 *   push_bytes_max: number }} Hello
 * @typedef {(status: number, body: any) => void} OnResponse
 */

/**
 * @typedef {object} StreamHandlers
 * @property {(body: any, signal?: AbortSignal) => object | Promise<object>} deliver
 * @property {(body: any, signal: AbortSignal) => Promise<object>} query
 * @property {(stream: SessionStream) => void} doubt the carrier has sent `move`, or is silent
 * @property {(stream: SessionStream) => void} cutover the carrier wants all earlier streams closed
 * @property {(stream: SessionStream, code: number, reason: string) => void} closed
 * @property {(error: unknown) => void} error
 */

export class SessionStream {
  /** Whether the carrier has asked the process to attach elsewhere. */
  isLeaving = false;
  isClosed = false;
  /** @type {Hello} */
  hello = { gateway: '', heartbeat_ms: 0, frame_bytes_max: 0, pushes_max: 0, push_bytes_max: 0 };
  /** Settles with the first frame, or with the failure before it. @type {Promise<void>} */
  opened;
  #socket;
  #handlers;
  /** @type {Socket | undefined} */
  #tcp;
  /** @type {(error?: unknown) => void} */
  #settleOpening = () => {};
  /**
   * Open requests, by `id`. The old tables of a busy `Map` would keep each of them alive until a
   * full garbage collection.
   * @type {(OnResponse | undefined)[]}
   */
  #requests = [undefined];
  /** @type {number[]} */
  #freeIds = [];
  /** Calls and queries without a result, by `seq`. @type {Map<number, AbortController>} */
  #cancellable = new Map();
  #carrierClock = new RemoteClock();
  #received = 0;
  #acknowledged = 0;
  #isFlushDue = false;
  /** Time of the first frame of the latest write. */
  #dueSince = 0;
  #isCorked = false;
  /** Frames for the next message, with commas between them. */
  #gathered = '';
  #isArray = false;
  /** Results that wait for further ones. @type {string[]} */
  #deferred = [];
  /** @type {NodeJS.Timeout | undefined} */
  #deferredTimer;
  #deferredSince = 0;
  #quietChecks = 0;
  #messages = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #watchdog;

  /**
   * @param {unknown} socket WebSocket of `ws` that is connecting. The declarations name no type of
   *   that package, so that users need no `@types/ws`
   * @param {StreamHandlers} handlers
   * @param {number} openMs time for the WebSocket and the first frame
   */
  constructor(socket, handlers, openMs) {
    this.#socket = /** @type {import('ws').WebSocket} */ (socket);
    this.#handlers = handlers;

    const cancel = setLoopTimeout(openMs, () => this.#fail(unavailable(`no stream within ${openMs} ms`)));
    this.opened = new Promise((resolve, reject) => {
      this.#settleOpening = (error) => {
        cancel();
        if (error) reject(error);
        else resolve();
      };
    });

    this.#socket
      .on('upgrade', (response) => (this.#tcp = response.socket))
      .on('unexpected-response', (_, response) => void refusalOf(response).then((error) => this.#fail(error)))
      .on('message', (data, isBinary) => this.#receive(/** @type {Buffer} */ (data), isBinary))
      .on('error', (error) => this.#fail(unavailable(describe(error))))
      .on('close', (code, reason) => this.#end(code, `${reason}`));
  }

  /** Own end of the socket, as `host:port`. Not every runtime names it. */
  get localAddress() {
    const { localAddress: host, localPort: port } = this.#tcp ?? {};
    if (!host || !port) return undefined;
    return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
  }

  get isSilent() {
    return this.#quietChecks >= SILENT_CHECKS;
  }

  /**
   * Sends a request. If the stream closes first, `onResponse` gets the status 0.
   * @param {'attach' | 'sync' | 'end' | 'push'} type
   * @param {string} body JSON
   * @param {OnResponse} onResponse runs before the next frame is read
   * @param {Buffer} [payload]
   * @param {number} [began] time at which the program has asked for a broadcast
   */
  request(type, body, onResponse, payload, began) {
    if (this.isClosed) return queueMicrotask(() => onResponse(0, undefined));
    if (type === 'end') this.#sendDeferred();

    const id = this.#freeIds.pop() ?? this.#requests.length;
    this.#requests[id] = onResponse;

    let head = `"type":"${type}","id":${id}`;
    if (type === 'sync') head += `,"clock":${Math.floor(performance.now())}`;
    if (began !== undefined) head += `,"began":${Math.ceil(began)}`;

    const text = `{${head},"body":${body}}`;
    this.#send(payload ? binaryFrame(text, payload) : text);
  }

  /** Closes the stream without a wait for the carrier. */
  close() {
    this.#end(1000, '');
  }

  /** @param {unknown} error */
  #fail(error) {
    this.#settleOpening(error);
    this.#end(1006, describe(error));
  }

  /**
   * @param {number} code
   * @param {string} reason
   */
  #end(code, reason) {
    if (this.isClosed) return;

    this.#sendDeferred();
    this.isClosed = true;
    clearInterval(this.#watchdog);
    this.#write();
    if (code === 1000 && this.#tcp) this.#socket.close(code);
    this.#socket.terminate();

    this.#settleOpening(unavailable(`the stream was closed with ${code} ${reason}`.trim()));
    this.#handlers.closed(this, code, reason);
    for (const caller of this.#cancellable.values()) caller.abort();
    for (const onResponse of this.#requests.splice(0)) onResponse?.(0, undefined);
  }

  /**
   * @param {Buffer} data
   * @param {boolean} isBinary
   */
  #receive(data, isBinary) {
    if (this.isClosed) return;
    this.#messages++;

    try {
      const message = isBinary ? decodeBinary(data) : JSON.parse(data.toString());
      if (!Array.isArray(message)) return this.#handle(message, data.length);
      for (const frame of message) {
        if (!this.isClosed) this.#handle(frame, Math.ceil(data.length / message.length));
      }
    } catch (error) {
      // The sender of a delivery that is lost with its stream follows up with a notice.
      this.#handlers.error(error);
      this.#fail(error);
    }
  }

  /**
   * @param {any} frame
   * @param {number} bytes its share of the message
   */
  #handle(frame, bytes) {
    if (frame.seq !== undefined) return this.#serve(frame, bytes);
    if (frame.clock !== undefined) this.#carrierClock.observe(frame.clock, performance.now());

    if (frame.type === 'response') {
      const onResponse = this.#requests[frame.re];
      if (!onResponse) return;
      this.#requests[frame.re] = undefined;
      this.#freeIds.push(frame.re);
      onResponse(frame.status, frame.body);
    } else if (frame.type === 'cancel') {
      this.#cancellable.get(frame.re)?.abort();
    } else if (frame.type === 'move') {
      this.isLeaving = true;
      this.#handlers.doubt(this);
    } else if (frame.type === 'cutover') {
      this.#handlers.cutover(this);
    } else if (frame.type === 'hello' && !this.#watchdog) {
      this.hello = frame;
      this.#watchSilence();
      this.#settleOpening();
    }
  }

  /** Counts checks instead of time, so that a blocked event loop does not blame the carrier. */
  #watchSilence() {
    // Bytes show life during a large message, but not every runtime counts them.
    const progress = () => this.#messages + (this.#tcp?.bytesRead ?? 0);
    let before = progress();

    this.#watchdog = setInterval(() => {
      this.#quietChecks = before === progress() ? this.#quietChecks + 1 : 0;
      before = progress();
      if (this.#quietChecks === SILENT_CHECKS) this.#handlers.doubt(this);
    }, this.hello.heartbeat_ms / CHECKS_PER_HEARTBEAT);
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

    if (!mayWait) return this.#send(frame);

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
    for (const frame of this.#deferred.splice(0)) this.#send(frame);
  };

  /** @param {string | Buffer} frame */
  #send(frame) {
    this.#flushSoon(true);

    const isText = typeof frame === 'string';
    if (!isText || this.#gathered.length + frame.length > ARRAY_LENGTH_MAX) {
      if (!this.#isCorked) this.#tcp?.cork();
      this.#isCorked = true;
      this.#sendGathered();
    }

    if (!isText) return this.#socket.send(frame);
    this.#isArray = this.#gathered !== '';
    this.#gathered = this.#isArray ? `${this.#gathered},${frame}` : frame;
  }

  #sendGathered() {
    if (this.#gathered === '') return;
    this.#socket.send(Buffer.from(this.#isArray ? `[${this.#gathered}]` : this.#gathered), AS_TEXT);
    this.#gathered = '';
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

    if (this.#received > this.#acknowledged) this.#send(`{"type":"ack","seq":${this.#received}}`);
    this.#acknowledged = this.#received;
    this.#write();
  };

  #write() {
    this.#sendGathered();
    if (this.#isCorked) this.#tcp?.uncork();
    this.#isCorked = false;
    this.#isFlushDue = false;
  }
}

/**
 * Whether a result says no more than that each receiver has the message.
 * @param {{ results?: { status: string }[] }} body
 */
function isWritten(body) {
  return body === TAKEN || (Boolean(body.results?.length) && body.results?.every(({ status }) => status === 'written'));
}

/** @param {Buffer} data */
function decodeBinary(data) {
  const end = 4 + data.readUInt32BE(0);
  const frame = JSON.parse(data.toString('utf8', 4, end));
  if (frame.body) frame.body.data = data.subarray(end);
  return frame;
}

/**
 * @param {string} text
 * @param {Buffer} payload
 */
function binaryFrame(text, payload) {
  const length = Buffer.byteLength(text);
  const frame = Buffer.allocUnsafe(4 + length + payload.length);
  frame.writeUInt32BE(length);
  frame.write(text, 4);
  payload.copy(frame, 4 + length);
  return frame;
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

/**
 * Error of a response that opens no WebSocket.
 * @param {IncomingMessage} response
 */
async function refusalOf(response) {
  let text = '';
  try {
    for await (const chunk of response.setEncoding('utf8')) {
      text += chunk;
      if (text.length > REFUSAL_BYTES_MAX) break;
    }
  } catch {
    // The status says enough.
  }

  const status = response.statusCode ?? 0;
  return errorOf(errorBody(status, text), false, { status });
}

/** @param {string} message */
function unavailable(message) {
  return new SwitchboardError('unavailable', message);
}
