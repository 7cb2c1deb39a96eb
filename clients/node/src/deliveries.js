/** Writes of pushes to the sockets of a custom gateway: once, and within the time of the push. */
import { createHash } from 'node:crypto';
import { setMaxListeners } from 'node:events';

/** @import { IncomingCall } from './open-calls.js' */

/** Prefix of the ID of a push that its sender may repeat. */
const KEYED_PREFIX = 'm-k-';

/** Number of remembered writes, as in the gateways of Switchboard. */
const REMEMBERED_MAX = 65_536;

/** `timeout_ms` of a push from a release that does not send it: 2 s, less the way back. */
const TIMEOUT_MS = 1900;

/**
 * Push as the cluster sends it, with either `data` or `data_b64`.
 * @typedef {{ event?: string, data?: unknown, data_b64?: string }} Message
 */

/**
 * Socket of your server.
 * @typedef {object} Client
 * @property {(message: Message) => boolean | Promise<boolean>} push writes a message; false if the
 *   socket is closed
 * @property {(code: number, reason: string) => void} close closes the socket
 * @property {() => void} missed tells the client that it may have missed pushes
 * @property {(message: Message, signal: AbortSignal) => Promise<unknown>} [ask] writes a message
 *   with `ack` `client`, and resolves with the reply when the client has acknowledged it. Without
 *   this method such a message is written, and does not count as delivered
 * @property {(call: IncomingCall, signal: AbortSignal) => unknown} [answerCall] writes a call, and
 *   resolves with the reply of the client, or rejects with its `HandlerError`. `signal` aborts with
 *   the reason `timeout`, `cancelled` or `disconnected`. Without this method calls are refused
 */

/**
 * @typedef {object} Receipt
 * @property {'acked' | 'written' | 'gone' | 'fenced' | 'refused' | 'timeout'} status
 * @property {unknown} [reply]
 */

/** Recent writes of one server. */
export class Deliveries {
  /** @type {Map<string, { fingerprint: string, receipt: Promise<Receipt> }>} */
  #remembered = new Map();
  /** Lasting iterator, because a new one would first pass all deleted entries. */
  #oldest = this.#remembered.keys();
  #report;

  /** @param {(error: unknown) => void} report */
  constructor(report) {
    this.#report = report;
  }

  /**
   * Writes a push to clients, and returns a receipt for each.
   * @param {Message & { id: string, ack?: string, timeout_ms?: number }} push
   * @param {({ serial: number, client: Client } | Receipt)[]} targets receivers, or known receipts
   * @returns {Promise<Receipt[]>}
   */
  async write({ id, event, data, data_b64, ack, timeout_ms = TIMEOUT_MS }, targets) {
    const message = { event, data, data_b64 };
    const fingerprint =
      id.startsWith(KEYED_PREFIX) && createHash('sha256').update(JSON.stringify(message)).digest('base64');
    const expiry = new AbortController();
    setMaxListeners(0, expiry.signal);
    /** @type {Promise<Receipt>} */
    const late = new Promise((resolve) =>
      expiry.signal.addEventListener('abort', () => resolve({ status: 'timeout' })),
    );
    const timer = setTimeout(() => expiry.abort(), timeout_ms);
    const receipts = targets.map((target) => {
      if ('status' in target) return target;
      const write = () => this.#writeTo(target.client, message, ack === 'client', expiry.signal);
      return Promise.race([late, fingerprint ? this.#once(`${id} ${target.serial}`, fingerprint, write) : write()]);
    });
    return Promise.all(receipts).finally(() => clearTimeout(timer));
  }

  /**
   * @param {string} key
   * @param {string} fingerprint
   * @param {() => Promise<Receipt>} write
   * @returns {Receipt | Promise<Receipt>}
   */
  #once(key, fingerprint, write) {
    const earlier = this.#remembered.get(key);
    if (earlier) return earlier.fingerprint === fingerprint ? earlier.receipt : { status: 'refused' };
    const receipt = write();
    this.#remembered.set(key, { fingerprint, receipt });
    if (this.#remembered.size > REMEMBERED_MAX) this.#remembered.delete(this.#oldest.next().value ?? '');
    return receipt;
  }

  /**
   * @param {Client} client
   * @param {Message} message
   * @param {boolean} wantsAck
   * @param {AbortSignal} signal
   * @returns {Promise<Receipt>}
   */
  async #writeTo(client, message, wantsAck, signal) {
    try {
      if (wantsAck && client.ask) return { status: 'acked', reply: await client.ask(message, signal) };
      return { status: (await client.push(message)) ? 'written' : 'gone' };
    } catch (error) {
      if (signal.aborted) return { status: 'timeout' };
      this.#report(error);
      return { status: 'gone' };
    }
  }
}
