/**
 * Packets that wait for a client. Engine.IO passes them to its transport in batches, and queues any
 * amount behind a batch that the client does not take.
 */
import { BACKLOG_BYTES_MAX } from '../registry/deliveries.js';
import { setLoopTimeout } from '../loop-timeout.js';

/**
 * @import { Log } from '../registry/log.js'
 * @import { Connection } from './hold.js'
 * @typedef {(isWritten: boolean) => void} Waiter
 */

/** Time for which the queue may exceed its limit. A client that reads takes a burst sooner. */
const STALL_MS = 2000;

/** Bytes that a packet counts beside its data. */
const PACKET_COST = 64;

/** @type {WeakMap<Connection, Backlog>} */
const byConnection = new WeakMap();

/**
 * Backlog of a connection, in all its namespaces. It is limited from the first call on.
 * @param {Connection} connection
 * @param {Log} log
 */
export function backlogOf(connection, log) {
  const backlog = byConnection.get(connection) ?? new Backlog(connection, log);
  byConnection.set(connection, backlog);
  return backlog;
}

class Backlog {
  #connection;
  #log;
  /** Size of the packets behind the current batch. */
  #queuedBytes = 0;
  #isWriting = false;
  /** Waits for the queued packets. @type {Waiter[] | undefined} */
  #forQueue;
  /** Waits for the current batch. @type {Waiter[] | undefined} */
  #forBatch;
  /** @type {(() => void) | undefined} */
  #cancelStall;

  /**
   * @param {Connection} connection
   * @param {Log} log
   */
  constructor(connection, log) {
    this.#connection = connection;
    this.#log = log;

    connection.on('packetCreate', ({ data }) => this.#add(data?.length ?? data?.byteLength ?? 0));
    connection.on('flush', () => this.#beginBatch());
    connection.on('upgrade', () => this.#followTransport());
    connection.once('close', () => {
      this.#beginBatch();
      this.#endBatch(false);
    });
    this.#followTransport();
  }

  /**
   * Waits until the transport has written all packets so far.
   * @returns {boolean | Promise<boolean>} false if the connection ends first
   */
  written() {
    const { readyState, transport } = this.#connection;
    if (readyState !== 'open') return false;

    const isQueued = this.#queuedBytes > 0;
    if (!isQueued && (!this.#isWriting || transport.writable)) return true;

    const waiters = isQueued ? (this.#forQueue ??= []) : (this.#forBatch ??= []);
    return new Promise((resolve) => waiters.push(resolve));
  }

  /** Drops the queued packets, and closes the connection without a wait for its client. */
  disconnect() {
    // Older releases would wait for these packets, even if they are told to discard them.
    /** @type {any} */ (this.#connection).writeBuffer = [];
    this.#connection.close(true);
  }

  /** @param {number} bytes */
  #add(bytes) {
    this.#queuedBytes += bytes + PACKET_COST;
    if (this.#queuedBytes < BACKLOG_BYTES_MAX) return;

    this.#cancelStall ??= setLoopTimeout(STALL_MS, () => {
      this.#log.refusal('slow', new Error('a client is disconnected, because it reads too slowly'));
      this.disconnect();
    });
  }

  #followTransport() {
    this.#endBatch(true);
    // In older releases, a listener of this event begins the next batch.
    this.#connection.transport.prependListener('drain', () => this.#endBatch(true));
  }

  #beginBatch() {
    this.#cancelStall?.();
    this.#cancelStall = undefined;
    this.#queuedBytes = 0;
    this.#isWriting = true;

    if (this.#forQueue) this.#forBatch = (this.#forBatch ?? []).concat(this.#forQueue);
    this.#forQueue = undefined;
  }

  /** @param {boolean} isWritten */
  #endBatch(isWritten) {
    this.#isWriting = false;
    for (const resolve of this.#forBatch ?? []) resolve(isWritten);
    this.#forBatch = undefined;
  }
}
