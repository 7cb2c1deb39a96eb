/** Way of an emitter to the cluster: one stream without a session, while it has pushes. */
import { setTimeout as sleep } from 'node:timers/promises';
import { backoff } from '../cluster.js';
import { describe } from '../endpoint.js';
import { SwitchboardError, refusesKey } from '../errors.js';
import { StreamPushes } from '../registry/stream-pushes.js';
import { GOING_AWAY, SessionlessStream } from '../sessionless.js';
import { OPEN_MS } from '../stream.js';
import { activeTraceFields } from '../trace.js';
import { pushOf } from './outbox.js';

/**
 * @import { Cluster } from '../cluster.js'
 * @import { Endpoint } from '../endpoint.js'
 * @import { Log } from '../registry/log.js'
 * @import { OutgoingBatch, Result, Settle } from './outbox.js'
 */

/** Time for a notice while there is no stream. Notices are repeated anyway. */
const NOTICE_MS = 1000;

/** Time after the latest search for a stream from which the next one begins without a pause. */
const CALM_MS = 5000;

export class EmitterLink {
  /** A split push saves frames, but its response, and so a flush, takes up to 200 ms longer. */
  splitsFrom = 8;
  #cluster;
  #pushes;
  /** Stream for further pushes. @type {SessionlessStream | undefined} */
  #current;
  /** Former streams that have open pushes. @type {Set<SessionlessStream>} */
  #former = new Set();
  #isSeeking = false;
  #rounds = 0;
  #soughtAt = -Infinity;
  /** Reason why the latest address has opened no stream. */
  #cause = '';

  /**
   * @param {Cluster} cluster
   * @param {Log} log
   */
  constructor(cluster, log) {
    this.#cluster = cluster;
    this.#pushes = new StreamPushes(log, cluster);
  }

  /**
   * @param {OutgoingBatch[]} batches
   * @param {Settle} settle
   */
  send(batches, settle) {
    if (this.#current?.isStale && this.#current.openRequests === 0) this.#current.close();

    const trace = activeTraceFields();
    for (const batch of batches) {
      const options = batch.messages === 0 && !this.#current ? { deadlineMs: NOTICE_MS } : undefined;
      const finish = (/** @type {Result} */ result) => {
        this.#proceed();
        settle(batch, this.#explained(result));
      };
      this.#pushes
        .send({}, pushOf(batch, Boolean(batch.splitTo), trace), options)
        .then(finish, (error) => finish({ outcome: 'refused', error }));
    }
    this.#proceed();
  }

  close() {
    for (const stream of [this.#current, ...this.#former]) stream?.close();
  }

  /** Does what the latest change of the pushes or the streams calls for. */
  #proceed() {
    for (const stream of this.#former) {
      if (stream.isSilent || !this.#pushes.areOn(stream)) stream.close();
    }
    if (this.#needsStream) this.#seek();
  }

  get #needsStream() {
    return !this.#pushes.isIdle && (!this.#current || this.#current.isSilent);
  }

  /** Tries one address after the other. A silent stream carries the pushes until then. */
  async #seek() {
    if (this.#isSeeking) return;
    this.#isSeeking = true;
    if (performance.now() - this.#soughtAt > CALM_MS) this.#rounds = 0;

    for (; this.#needsStream; this.#rounds++) {
      // Open pushes keep the process alive.
      if (this.#rounds > 0) await sleep(backoff(this.#rounds - 1), undefined, { ref: false });
      for (const endpoint of this.#cluster.inTurn()) {
        if (this.#needsStream) await this.#tryAt(endpoint);
      }
    }

    this.#soughtAt = performance.now();
    this.#isSeeking = false;
  }

  /** @param {Endpoint} endpoint */
  async #tryAt(endpoint) {
    const { turn } = endpoint.addresses;
    const avoid = () => this.#cluster.avoid(endpoint, turn);
    /** @type {import('../stream.js').StreamHandlers<SessionlessStream>} */
    const handlers = {
      doubt: (stream) => {
        if (stream === this.#current) avoid();
        if (stream === this.#current && stream.isLeaving) this.#use(undefined);
        this.#proceed();
      },
      closed: (stream, code) => this.#lose(stream, code),
    };

    try {
      const withinMs = Math.min(OPEN_MS * 2 ** this.#rounds, this.#cluster.attemptMs);
      const stream = await SessionlessStream.open(endpoint, this.#cluster.headers, handlers, withinMs);
      if (stream.isLeaving) avoid();
      if (stream.isLeaving || stream.isClosed || !this.#needsStream) stream.close();
      else this.#use(stream);
    } catch (error) {
      this.#cause = `${endpoint.name}: ${describe(error)}`;
      avoid();

      if (!(error instanceof SwitchboardError)) {
        this.#pushes.giveUpWaiting(new SwitchboardError('unavailable', 'the package `ws` gives no WebSocket'));
      } else if (refusesKey(error)) {
        this.#pushes.giveUpWaiting(error);
      }
    }
  }

  /** @param {SessionlessStream | undefined} stream */
  #use(stream) {
    if (this.#current) this.#former.add(this.#current);
    this.#current = stream;
    this.#cause = '';
    this.#pushes.use(stream);
    this.#proceed();
  }

  /**
   * @param {SessionlessStream} stream
   * @param {number} code
   */
  #lose(stream, code) {
    if (stream === this.#current) this.#current = undefined;
    this.#former.delete(stream);
    this.#pushes.lose(stream, code !== GOING_AWAY);
    this.#proceed();
  }

  /**
   * Adds to a failure why there is no stream.
   * @param {Result} result
   * @returns {Result}
   */
  #explained(result) {
    if (!('error' in result) || result.error.status || this.#current || !this.#cause) return result;
    return { ...result, error: new SwitchboardError(result.error.code, `${result.error.message}; ${this.#cause}`) };
  }
}
