/** State of a registry's connection to the cluster, and the events at its changes. */
import { SwitchboardError } from '../errors.js';

/** @import { Log } from './log.js' */

/**
 * @typedef {object} RegistryStatus
 * @property {'connecting' | 'connected' | 'disconnected' | 'closed'} state `connecting` lasts until
 *   the first session
 * @property {boolean} healthy whether the registry is connected, and its lease holds
 * @property {string | undefined} session ID of the latest session
 * @property {string | undefined} carrier name of the gateway that has the session stream
 * @property {Error | undefined} error latest cause, while the registry is not connected
 * @property {number} registrations open sockets with a user
 * @property {number} pendingChanges registrations, joins and leaves without an answer
 * @property {number} queuedPushes pushes of this process without a result
 * @property {number} queuedPushBytes their size
 * @property {number} queuedWrites promises of `client.push` that are not settled
 * @property {number} reconnects total of the session streams after the first one
 * @property {number} droppedWrites total of the messages that a socket did not get, because it was
 *   too slow or had no lease
 */

/**
 * @typedef {object} HealthEvents
 * @property {(error: Error) => unknown} [onClusterLost] runs when no gateway takes the session, or
 *   when its lease is over
 * @property {() => unknown} [onClusterRegained] runs at the end of each loss
 */

export class Health {
  /** @type {RegistryStatus['state']} */
  state = 'connecting';
  /** Latest failure since the latest renewal. @type {Error | undefined} */
  cause;
  #log;
  #events;
  /** @type {NodeJS.Timeout | undefined} */
  #expiry;

  /**
   * @param {Log} log
   * @param {HealthEvents} events
   */
  constructor(log, events) {
    this.#log = log;
    this.#events = events;
  }

  /** @param {number} leftMs rest of the lease */
  renew(leftMs) {
    if (this.state === 'closed' || leftMs <= 0) return;

    clearTimeout(this.#expiry);
    this.#expiry = setTimeout(() => this.lose(), leftMs).unref();

    const wasLost = this.state === 'disconnected';
    this.state = 'connected';
    this.cause = undefined;
    if (wasLost) this.#log.guard(() => this.#events.onClusterRegained?.());
  }

  lose() {
    if (this.state !== 'connected') return;

    const cause = this.cause ?? new SwitchboardError('unavailable', 'the lease of the session is over');
    this.state = 'disconnected';
    this.cause = cause;
    this.#log.guard(() => this.#events.onClusterLost?.(cause));
  }

  close() {
    this.state = 'closed';
    clearTimeout(this.#expiry);
  }
}
