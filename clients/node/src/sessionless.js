/** Stream without a session, for the lookups and pushes of a service or an emitter. */
import { loadWebSocket } from './bun.js';
import { SwitchboardError } from './errors.js';
import { SOCKET_OPTIONS, Stream } from './stream.js';

/**
 * @import { Endpoint } from './endpoint.js'
 * @import { StreamHandlers } from './stream.js'
 */

/** Close code after which a request without a response has had no effect. */
export const GOING_AWAY = 1001;

/** Time without a request after which a stream takes no further ones. */
const IDLE_MS = 10_000;

/** The same for a stream that keeps its process alive, as one in a bundle for Bun does. */
const HOLDING_IDLE_MS = 50;

/** Its owner keeps the process alive while it waits for responses. */
export class SessionlessStream extends Stream {
  #usedAt = performance.now();
  #isWriteDue = false;
  /** @type {NodeJS.Timeout | undefined} */
  #idleTimer;

  /**
   * Opens a stream, and waits for its `hello`.
   * @param {Endpoint} endpoint
   * @param {object} headers
   * @param {StreamHandlers<SessionlessStream>} handlers may run before the result is there
   * @param {number} withinMs
   */
  static async open(endpoint, headers, handlers, withinMs) {
    const WebSocket = await loadWebSocket([endpoint], true);
    const { lookup, turn } = endpoint.addresses;
    const url = Object.assign(endpoint.urlOf('/v1/sessions:stream'), { search: 'session=false' });
    const socket = new WebSocket(url, { ...SOCKET_OPTIONS, headers, ca: endpoint.ca, lookup });

    const stream = new SessionlessStream(socket, handlers, withinMs);
    await stream.opened;

    endpoint.addresses.prefer(stream.tcp?.remoteAddress, turn);
    stream.tcp?.unref?.();
    stream.watchdog?.unref();
    stream.#closeWhenIdle();
    return stream;
  }

  /** Time without a request after which the stream closes. */
  get idleMs() {
    return this.tcp?.unref ? IDLE_MS : HOLDING_IDLE_MS;
  }

  /** Whether the stream is too old for a further request. No timer runs in a frozen process. */
  get isStale() {
    return performance.now() - this.#usedAt > IDLE_MS;
  }

  /**
   * Writes the requests that a function makes, without a wait for the end of the turn.
   * @param {() => void} makeRequests
   */
  writeAtOnce(makeRequests) {
    this.#isWriteDue = true;
    makeRequests();
    this.write();
  }

  /** @override */
  write() {
    this.#usedAt = performance.now();
    this.#isWriteDue = false;
    super.write();
  }

  /**
   * @override
   * @protected
   * @param {string | Buffer} frame
   */
  send(frame) {
    if (!this.#isWriteDue) setImmediate(() => this.write());
    this.#isWriteDue = true;
    super.send(frame);
  }

  /**
   * @override
   * @protected
   * @param {any} frame
   * @param {number} bytes
   */
  handle(frame, bytes) {
    if (frame.type !== 'hello' || frame.session === false) super.handle(frame, bytes);
    else this.fail(new SwitchboardError('unavailable', 'the process has no stream without a session'));
  }

  /**
   * @override
   * @protected
   * @param {number} code
   * @param {string} reason
   */
  end(code, reason) {
    clearInterval(this.#idleTimer);
    super.end(code, reason);
  }

  #closeWhenIdle() {
    if (this.isClosed) return;

    const { idleMs } = this;
    this.#idleTimer = setInterval(() => {
      if (this.openRequests === 0 && performance.now() - this.#usedAt > idleMs) this.close();
    }, idleMs / 5).unref();
  }
}
