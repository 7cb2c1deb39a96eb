/** One stream to a carrier, with or without a session: its requests and its signs of life. */
import { describe } from './endpoint.js';
import { SwitchboardError, errorBody, errorOf } from './errors.js';
import { setLoopTimeout } from './loop-timeout.js';

/**
 * @import { IncomingMessage } from 'node:http'
 * @import { Socket } from 'node:net'
 */

/** Time for the WebSocket and the first frame, unless earlier attempts have failed. */
export const OPEN_MS = 1000;

/** Checks for silence in each heartbeat. */
const CHECKS_PER_HEARTBEAT = 4;

/** Number of failed checks that make 2.5 heartbeats. */
const SILENT_CHECKS = 10;

/** Maximum size of the body of a refusal that is read. */
const REFUSAL_BYTES_MAX = 16_384;

/** Most characters in an array of frames. The carrier takes 64 KiB, and a character has up to 3. */
const ARRAY_LENGTH_MAX = 21_000;

/** Options of `ws`. A response has the replies of any number of clients, so it has no limit. */
export const SOCKET_OPTIONS = { maxPayload: 0, perMessageDeflate: false, skipUTF8Validation: true };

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
 * @template S
 * @typedef {object} StreamHandlers
 * @property {(stream: S) => void} doubt the carrier has sent `move`, or is silent
 * @property {(stream: S, code: number, reason: string) => void} closed
 * @property {(error: unknown) => void} [error]
 */

export class Stream {
  /** Whether the carrier has asked the process to go elsewhere. */
  isLeaving = false;
  isClosed = false;
  /** @type {Hello} */
  hello = { gateway: '', heartbeat_ms: 0, frame_bytes_max: 0, pushes_max: 0, push_bytes_max: 0 };
  /** Settles with the first frame, or with the failure before it. @type {Promise<void>} */
  opened;
  /** Connection below the WebSocket. Not every runtime shows it. @type {Socket | undefined} */
  tcp;
  /** @protected @type {NodeJS.Timeout | undefined} */
  watchdog;
  #socket;
  #handlers;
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
  #isCorked = false;
  /** Frames for the next message, with commas between them. */
  #gathered = '';
  #isArray = false;
  #quietChecks = 0;
  #messages = 0;

  /**
   * @param {unknown} socket WebSocket of `ws` that is connecting. The declarations name no type of
   *   that package, so that users need no `@types/ws`
   * @param {StreamHandlers<any>} handlers
   * @param {number} openMs time for the WebSocket and the first frame
   */
  constructor(socket, handlers, openMs) {
    this.#socket = /** @type {import('ws').WebSocket} */ (socket);
    this.#handlers = handlers;

    const cancel = setLoopTimeout(openMs, () => this.fail(unavailable(`no stream within ${openMs} ms`)));
    this.opened = new Promise((resolve, reject) => {
      this.#settleOpening = (error) => {
        cancel();
        if (error) reject(error);
        else resolve();
      };
    });

    this.#socket
      .on('upgrade', (response) => (this.tcp = response.socket))
      .on('unexpected-response', (_, response) => void refusalOf(response).then((error) => this.fail(error)))
      .on('message', (data, isBinary) => this.#receive(/** @type {Buffer} */ (data), isBinary))
      .on('error', (error) => this.fail(unavailable(describe(error))))
      .on('close', (code, reason) => this.end(code, `${reason}`));
  }

  get isSilent() {
    return this.#quietChecks >= SILENT_CHECKS;
  }

  /** Number of the requests without a response. */
  get openRequests() {
    return this.isClosed ? 0 : this.#requests.length - 1 - this.#freeIds.length;
  }

  /**
   * Sends a request. If the stream closes first, `onResponse` gets the status 0.
   * @param {'attach' | 'sync' | 'end' | 'push' | 'lookup' | 'watch'} type
   * @param {string} body JSON
   * @param {OnResponse} onResponse runs before the next frame is read
   * @param {string} [envelope] further fields beside `type`, as JSON with a comma before each
   * @param {Buffer} [payload]
   */
  request(type, body, onResponse, envelope = '', payload = undefined) {
    if (this.isClosed) return queueMicrotask(() => onResponse(0, undefined));

    const id = this.#freeIds.pop() ?? this.#requests.length;
    this.#requests[id] = onResponse;

    const text = `{"type":"${type}","id":${id}${envelope},"body":${body}}`;
    this.send(payload ? binaryFrame(text, payload) : text);
  }

  /** Writes the frames so far, in one piece. */
  write() {
    this.#sendGathered();
    if (this.#isCorked) this.tcp?.uncork();
    this.#isCorked = false;
  }

  /** Closes the stream without a wait for the carrier. */
  close() {
    this.end(1000, '');
  }

  /**
   * @protected
   * @param {unknown} error
   */
  fail(error) {
    this.#settleOpening(error);
    this.end(1006, describe(error));
  }

  /**
   * @protected
   * @param {number} code
   * @param {string} reason
   */
  end(code, reason) {
    if (this.isClosed) return;

    this.isClosed = true;
    clearInterval(this.watchdog);
    this.write();
    if (code === 1000 && this.tcp) this.#socket.close(code);
    this.#socket.terminate();

    this.#settleOpening(unavailable(`the stream was closed with ${code} ${reason}`.trim()));
    this.#handlers.closed(this, code, reason);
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
      if (!Array.isArray(message)) return this.handle(message, data.length);
      for (const frame of message) {
        if (!this.isClosed) this.handle(frame, Math.ceil(data.length / message.length));
      }
    } catch (error) {
      // The sender of a delivery that is lost with its stream follows up with a notice.
      this.#handlers.error?.(error);
      this.fail(error);
    }
  }

  /**
   * @protected
   * @type {(frame: any, bytes: number) => void} `bytes` is the frame's share of its message
   */
  handle(frame) {
    if (frame.type === 'response') {
      const onResponse = this.#requests[frame.re];
      if (!onResponse) return;
      this.#requests[frame.re] = undefined;
      this.#freeIds.push(frame.re);
      onResponse(frame.status, frame.body);
    } else if (frame.type === 'move') {
      this.isLeaving = true;
      this.#handlers.doubt(this);
    } else if (frame.type === 'hello' && !this.watchdog) {
      this.hello = frame;
      this.#watchSilence();
      this.#settleOpening();
    }
  }

  /** Counts checks instead of time, so that a blocked event loop does not blame the carrier. */
  #watchSilence() {
    // Bytes show life during a large message, but not every runtime counts them.
    const progress = () => this.#messages + (this.tcp?.bytesRead ?? 0);
    let before = progress();

    this.watchdog = setInterval(() => {
      this.#quietChecks = before === progress() ? this.#quietChecks + 1 : 0;
      before = progress();
      if (this.#quietChecks === SILENT_CHECKS) this.#handlers.doubt(this);
    }, this.hello.heartbeat_ms / CHECKS_PER_HEARTBEAT);
  }

  /**
   * Adds a frame to the next `write`.
   * @protected
   * @param {string | Buffer} frame
   */
  send(frame) {
    const isText = typeof frame === 'string';
    if (!isText || this.#gathered.length + frame.length > ARRAY_LENGTH_MAX) {
      if (!this.#isCorked) this.tcp?.cork();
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
