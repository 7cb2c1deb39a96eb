/** Calls that a custom gateway has passed to its sockets, and that wait for their answers. */
import { HandlerError } from '../errors.js';
import { boundedJson, depthError } from '../bun.js';
import { withTrace } from '../trace.js';

/** Maximum open calls of one socket, as in the gateways of Switchboard. */
const PER_SOCKET_MAX = 512;

/**
 * Call for a socket of your server.
 * @typedef {object} IncomingCall
 * @property {string} id
 * @property {string} event
 * @property {unknown} data
 * @property {number} timeoutMs time for the answer
 * @property {number} granted revision at which the connection was granted
 * @property {import('../trace.js').Trace} [trace] trace context of the caller
 */

/**
 * `gone`, `fenced`, `unsupported` and `busy` promise that nothing was written, so none of them
 * follows the start of `answerCall`.
 * @typedef {{ status: 'answered', reply?: unknown, error?: object }
 *   | { status: 'gone' | 'fenced' | 'unsupported' | 'busy' | Interruption }} CallStatus
 * @typedef {'timeout' | 'disconnected'} Interruption
 * @typedef {(status: Interruption, reason: 'timeout' | 'cancelled' | 'disconnected') => void} End
 */

/** Open calls of one server. */
export class OpenCalls {
  /** @type {Map<number, Set<End>>} */
  #bySerial = new Map();
  #count = 0;
  #max;
  #report;

  /**
   * @param {number} max
   * @param {(error: unknown) => void} report
   */
  constructor(max, report) {
    if (!Number.isInteger(max) || max < 1) throw new TypeError('callsMax: not a positive integer');
    this.#max = max;
    this.#report = report;
  }

  /**
   * Passes a call to a client, and waits for the answer.
   * @param {Omit<IncomingCall, 'timeoutMs'> & { timeout_ms: number }} call
   * @param {{ serial: number, client: import('./deliveries.js').Client }} target
   * @param {AbortSignal} [caller] aborts when the caller gives up
   * @returns {Promise<CallStatus>}
   */
  async pass({ id, event, data, timeout_ms: timeoutMs, granted, trace }, { serial, client }, caller) {
    const open = this.#bySerial.get(serial) ?? new Set();
    if (!client.answerCall) return { status: 'unsupported' };
    if (this.#count >= this.#max || open.size >= PER_SOCKET_MAX) return { status: 'busy' };
    if (caller?.aborted) return { status: 'timeout' };

    const handler = new AbortController();
    /** @type {End} */
    let end = () => {};
    /** @type {Promise<CallStatus>} */
    const ended = new Promise((resolve) => {
      end = (status, reason) => {
        resolve({ status });
        handler.abort(reason);
      };
    });

    const cancel = () => end('timeout', 'cancelled');
    const timer = setTimeout(end, timeoutMs, 'timeout', 'timeout');
    caller?.addEventListener('abort', cancel);
    open.add(end);
    this.#bySerial.set(serial, open);
    this.#count++;

    try {
      const call = withTrace({ id, event, data, timeoutMs, granted }, trace);
      return await Promise.race([ended, this.#answer(client, call, handler.signal)]);
    } finally {
      clearTimeout(timer);
      caller?.removeEventListener('abort', cancel);
      this.#count--;
      open.delete(end);
      if (open.size === 0) this.#bySerial.delete(serial);
    }
  }

  /**
   * Ends the calls of a socket.
   * @param {number} serial
   */
  disconnect(serial) {
    for (const end of this.#bySerial.get(serial) ?? []) end('disconnected', 'disconnected');
  }

  disconnectAll() {
    for (const serial of this.#bySerial.keys()) this.disconnect(serial);
  }

  /**
   * @param {import('./deliveries.js').Client} client
   * @param {IncomingCall} call
   * @param {AbortSignal} signal
   * @returns {Promise<CallStatus>}
   */
  async #answer(client, call, signal) {
    try {
      const error = depthError(call.data);
      if (error) throw error;

      return answered({ reply: (await client.answerCall?.(call, signal)) ?? null });
    } catch (error) {
      if (error instanceof HandlerError) {
        return answered({ error: { code: error.code, message: error.message, data: error.data } });
      }

      if (!signal.aborted) this.#report(error);
      return { status: 'disconnected' };
    }
  }
}

/**
 * @param {{ reply: unknown } | { error: object }} answer
 * @returns {CallStatus}
 */
function answered(answer) {
  try {
    boundedJson(answer);
    return { status: 'answered', ...answer };
  } catch (error) {
    return { status: 'answered', error: { code: 'invalid', message: `the answer has no JSON form: ${error}` } };
  }
}
