/** Writes of pushes to the sockets of a process: once, and within the time of the push. */
import { setMaxListeners } from 'node:events';
import { boundedJson, depthError } from '../bun.js';
import { RecentWrites, WRITTEN, fingerprintOf } from './recent-writes.js';

/**
 * @import { IncomingCall } from './open-calls.js'
 * @import { MemberEvent } from './rooms.js'
 * @import { Trace } from '../trace.js'
 */

/** Default `timeout_ms` of a delivery: 2 s, less the way back. */
const TIMEOUT_MS = 1900;

/** Writes that may wait beyond that time: for a socket that takes none, and for any socket. */
const OVERDUE_MAX = { stuck: 1024, any: 16_384 };

/** Size of the writes that may wait for a socket. It equals the credit of a session stream. */
export const BACKLOG_BYTES_MAX = 32 * 2 ** 20;

/**
 * Push for a client or a process.
 * @typedef {object} Message
 * @property {string} [event]
 * @property {string} [topic] topic through which the client gets the message
 * @property {{ user: string, connection: string }} [from] verified sender of a message that a
 *   client has published. Only `published` gets such a message
 * @property {unknown} [data] any JSON value, or bytes in a `Buffer`
 * @property {Trace} [trace] trace context of the sender. The JSON of the message leaves it out
 */

/**
 * Socket of your server.
 * @typedef {object} Client
 * @property {(message: Message) => boolean | Promise<boolean>} push writes a message of a service,
 *   and resolves when the socket has taken it; false if the socket is closed
 * @property {(message: Message) => boolean | Promise<boolean>} [published] writes a message that a
 *   client of a gateway has published, with any `event` and `data`. Without this method the socket
 *   gets no such message
 * @property {(code: number, reason: string) => void} close closes the socket
 * @property {() => void} missed tells the client that it may have missed pushes
 * @property {(message: Message, signal: AbortSignal) => Promise<unknown>} [ask] writes a message
 *   with `ack` `client`, and resolves with the reply when the client has acknowledged it. Without
 *   this method such a message is written, and does not count as delivered
 * @property {(call: IncomingCall, signal: AbortSignal) => unknown} [answerCall] writes a call, and
 *   resolves with the reply of the client, or rejects with its `HandlerError`. `signal` aborts with
 *   the reason `timeout`, `cancelled` or `disconnected`. Without this method calls are refused
 * @property {(topics: string[], begins: boolean) => void} [subscriptionsChanged] tells the client
 *   that a service has subscribed it to topics, or that subscriptions have ended
 * @property {(event: MemberEvent) => void} [member] tells the client of an arrival or a departure
 *   in a room that it has joined with `members`
 */

/**
 * @typedef {object} Receipt
 * @property {'acked' | 'written' | 'gone' | 'fenced' | 'refused' | 'slow' | 'timeout'} status
 * @property {unknown} [reply]
 * @property {'invalid'} [reply_error] in place of a reply without a JSON form
 */

/**
 * @typedef {Receipt | Promise<Receipt>} Outcome
 * @typedef {{ serial: number, client: Pick<Client, 'push' | 'published' | 'ask'>,
 *   writeStarts?: number[], writtenAt?: number, backlogBytes?: number }} Receiver
 */

/** @type {Record<'written' | 'gone' | 'timeout', Receipt>} */
const RECEIPTS = { written: WRITTEN, gone: { status: 'gone' }, timeout: { status: 'timeout' } };

export class Deliveries {
  /** Number of the writes that wait for their sockets. */
  queued = 0;
  #recent = new RecentWrites();
  #report;

  /** @param {(error: unknown) => void} report */
  constructor(report) {
    this.#report = report;
  }

  /**
   * Writes a message to clients, and returns a receipt for each. If all clients answer at once,
   * this needs no promise and no timer.
   * @param {{ kind: string, id: string, keyed?: boolean, ack?: string, timeout_ms?: number,
   *   bytes?: number }} push
   * @param {Message} message
   * @param {(Receiver | Receipt)[]} targets receivers, or known receipts
   * @returns {Receipt[] | Promise<Receipt[]>}
   */
  write({ kind, id, keyed, ack, timeout_ms = TIMEOUT_MS, bytes = 0 }, message, targets) {
    // A message to the process need not become JSON again.
    const error = kind === 'session' ? undefined : depthError(message.data);
    if (error) {
      this.#report(error);
      return targets.map((target) => ('status' in target ? target : RECEIPTS.gone));
    }

    // A process that sends without waiting would not learn that it has used a key twice.
    const isUnchecked = ack === 'none' && kind === 'session';
    const fingerprint = keyed ? (isUnchecked ? 1 : fingerprintOf(message)) : undefined;

    const expiry = ack === 'client' ? new AbortController() : undefined;
    if (expiry) setMaxListeners(0, expiry.signal);

    const outcomes = targets.map((target) => {
      if ('status' in target) return target;
      const write = () => this.#writeTo(target, message, bytes, expiry?.signal);
      return fingerprint === undefined ? write() : this.#recent.once(id, fingerprint, target.serial, write);
    });
    const isOpen = outcomes.some((outcome) => outcome instanceof Promise);
    if (!isOpen) return /** @type {Receipt[]} */ (outcomes);

    // Such a sender waits for no socket.
    if (ack === 'none') return outcomes.map((outcome) => (outcome instanceof Promise ? WRITTEN : outcome));
    return within(outcomes, timeout_ms, expiry);
  }

  /**
   * @param {Receiver} receiver
   * @param {Message} message
   * @param {number} bytes of the message
   * @param {AbortSignal | undefined} signal of a push that wants an acknowledgement
   * @returns {Outcome}
   */
  #writeTo(receiver, message, bytes, signal) {
    const { client } = receiver;
    try {
      const asked = signal && !message.from && client.ask;
      const result = asked ? asked.call(client, message, signal) : handOver(client, message);
      if (!asked && typeof result === 'boolean') return receiptOf(result);

      const receipt = asked ? Promise.resolve(result).then(acknowledged) : this.#awaitWrite(receiver, result, bytes);
      return receipt.catch((error) => this.#failure(error, signal));
    } catch (error) {
      return this.#failure(error, signal);
    }
  }

  /**
   * @param {Receiver} receiver
   * @param {unknown} write result of `push`
   * @param {number} bytes
   */
  async #awaitWrite(receiver, write, bytes) {
    receiver.writeStarts ??= [];
    receiver.writeStarts.push(performance.now());
    receiver.backlogBytes = (receiver.backlogBytes ?? 0) + bytes;
    this.queued++;

    try {
      return receiptOf(await write);
    } finally {
      receiver.writeStarts.shift();
      receiver.writtenAt = performance.now();
      receiver.backlogBytes -= bytes;
      this.queued--;
    }
  }

  /**
   * @param {unknown} error
   * @param {AbortSignal | undefined} signal
   */
  #failure(error, signal) {
    if (signal?.aborted) return RECEIPTS.timeout;
    this.#report(error);
    return RECEIPTS.gone;
  }
}

/**
 * Whether a socket has too many bytes to write, or too many overdue writes. A burst of small
 * messages leaves a quick client open.
 * @param {Receiver} receiver
 */
export function isSlow({ writeStarts, writtenAt = -Infinity, backlogBytes = 0 }) {
  if (backlogBytes >= BACKLOG_BYTES_MAX) return true;
  if (!writeStarts || writeStarts.length < OVERDUE_MAX.stuck) return false;

  const overdueBefore = performance.now() - TIMEOUT_MS;
  const max = writtenAt < overdueBefore ? OVERDUE_MAX.stuck : OVERDUE_MAX.any;
  return (writeStarts[max - 1] ?? Infinity) < overdueBefore;
}

/**
 * A socket that takes no published messages misses nothing, so its write succeeds.
 * @param {Receiver['client']} client
 * @param {Message} message
 */
function handOver(client, message) {
  if (!message.from) return client.push(message);
  return client.published ? client.published(message) : true;
}

/** @param {unknown} isWritten */
function receiptOf(isWritten) {
  return isWritten ? RECEIPTS.written : RECEIPTS.gone;
}

/**
 * @param {unknown} reply
 * @returns {Receipt}
 */
function acknowledged(reply) {
  try {
    // Such a reply would spoil the receipts of all other clients.
    boundedJson(reply);
    return { status: 'acked', reply };
  } catch {
    return { status: 'acked', reply_error: 'invalid' };
  }
}

/**
 * Receipts of all writes, with `timeout` for those that take too long.
 * @param {Outcome[]} outcomes
 * @param {number} ms
 * @param {AbortController | undefined} expiry
 * @returns {Promise<Receipt[]>}
 */
function within(outcomes, ms, expiry) {
  return new Promise((resolve) => {
    let open = 0;
    const receipts = outcomes.map((outcome, index) => {
      if (!(outcome instanceof Promise)) return outcome;

      open++;
      outcome.then((receipt) => {
        receipts[index] = receipt;
        open--;
        if (open > 0) return;

        clearTimeout(timer);
        resolve(receipts);
      });
      return RECEIPTS.timeout;
    });

    const timer = setTimeout(() => {
      resolve([...receipts]);
      expiry?.abort();
    }, ms);
  });
}
