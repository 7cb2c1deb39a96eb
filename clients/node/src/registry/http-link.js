/** Way to the cluster for a process with a `deliverUrl`: one HTTP request after the other. */
import { randomUUID } from 'node:crypto';
import { pause } from '../cluster.js';
import { json } from '../encoding.js';
import { SwitchboardError, isTransient } from '../errors.js';
import { LostPushes, abortedError } from './lost-pushes.js';
import { RETRY_MS, needsMemberRules } from './session.js';

/**
 * @import { Cluster } from '../cluster.js'
 * @import { Endpoint } from '../endpoint.js'
 * @import { Push, PushOptions, PushResult, Target } from '../pushes.js'
 * @import { Service } from '../service.js'
 * @import { Log } from './log.js'
 * @import { Renewal, Session } from './session.js'
 * @typedef {{ answer: Renewal, sentAt: number }} SyncResponse
 */

/** Copies of a small, late `sync` in each interval of renewals. */
const COPIES_PER_RENEWAL = 4;

/** Size that adds one pause between two copies, so that they add little load to a busy cluster. */
const BYTES_PER_PAUSE = 16 * 1024;

export class HttpLink {
  #session;
  #log;
  #cluster;
  #service;
  #identity;
  #losses;
  /** @type {Promise<void> | undefined} */
  #running;
  /** @type {Set<Promise<unknown>>} */
  #pushes = new Set();
  /** Whether the next request opens a new session in place of the current one. */
  #startsOver = false;

  /**
   * @param {Session} session
   * @param {Log} log
   * @param {{ cluster: Cluster, service: Service, identity: object }} parts `service` sends pushes,
   *   and `identity` has the fields that open a session
   */
  constructor(session, log, { cluster, service, identity }) {
    this.#session = session;
    this.#log = log;
    this.#cluster = cluster;
    this.#service = service;
    this.#identity = identity;
    this.#losses = new LostPushes(cluster, log);
  }

  start() {
    this.#running = this.#run();
  }

  status() {
    return { carrier: undefined, reconnects: 0, queuedPushes: this.#pushes.size, queuedPushBytes: 0 };
  }

  /**
   * @param {Target} target
   * @param {Push} push
   * @param {PushOptions} [options]
   * @returns {Promise<PushResult>}
   */
  async push(target, push, options) {
    options?.signal?.throwIfAborted();
    const result = pushWith(this.#service, target, push, options);
    this.#pushes.add(result);

    try {
      const settled = await result;
      if ('error' in settled) this.#losses.add(target, settled.error);
      return settled;
    } catch (error) {
      if (options?.signal?.aborted) this.#losses.add(target, abortedError());
      throw error instanceof SwitchboardError ? this.#log.refusal(`push ${error.code}`, error) : error;
    } finally {
      this.#pushes.delete(result);
    }
  }

  /** Ends the session, which is closed already. */
  async close() {
    this.#session.onChange();
    await Promise.allSettled([this.#running, ...this.#pushes]);
    this.#service.close();
    await this.#losses.close();

    // Without this request, the users would be online until the lease is over.
    const end = { method: 'DELETE', path: `/v1/sessions/${this.#session.id}`, body: json({ fenced: true }) };
    if (this.#session.id) await this.#cluster.call(end).catch(this.#log.error);
  }

  async #run() {
    while (!this.#session.isClosed) {
      try {
        await this.#sync();
        this.#log.recovery(this.#session.id);
        await this.#idle();
      } catch (error) {
        this.#session.health.cause = /** @type {Error} */ (error);
        this.#log.fault(isTransient(error) ? 'unavailable' : `${error}`, error);
        await pause(RETRY_MS);
      }
    }
  }

  async #sync() {
    const batch = this.#session.batch();
    const fields = this.#startsOver ? this.#identity : { ...this.#identity, session: this.#session.id, ...batch };

    let response;
    try {
      response = await this.#send(fields);
    } catch (error) {
      if (error instanceof SwitchboardError && error.status === 400 && needsMemberRules(batch)) this.#passOldProcess();
      throw error;
    }

    const { answer, sentAt } = response;
    this.#startsOver = false;
    this.#session.renew(answer, sentAt, batch);
    if (!answer.error) return;

    this.#cluster.rotate();
    throw new Error(answer.error.message);
  }

  /**
   * Sends a `sync`, and copies of it while it is late and the session may live. Behind a balancer,
   * only many requests lead past a gateway that hangs.
   * @param {object} fields
   * @returns {Promise<SyncResponse>} the first success, or the failure of the original
   */
  async #send(fields) {
    const { renewEveryMs } = this.#session;
    const request = syncRequest(fields);
    const pauseMs = (renewEveryMs / COPIES_PER_RENEWAL) * (1 + request.body.length / BYTES_PER_PAUSE);
    const sentAt = performance.now();
    const settled = new AbortController();
    let copies = 0;
    let timer;

    try {
      return await new Promise((resolve, reject) => {
        const { signal } = settled;
        this.#cluster.attempt({ ...request, signal }).then((answer) => resolve({ answer, sentAt }), reject);

        const copy = () => {
          if (!this.#session.mayLive) return;
          copies++;
          this.#sendCopy(fields, copies, signal).then(resolve, () => {});
          timer = setTimeout(copy, pauseMs);
        };
        // The leader gathers renewals, so even a healthy one may take most of the first pause.
        timer = setTimeout(copy, 2 * pauseMs);
      });
    } finally {
      clearTimeout(timer);
      if (copies > 0) settled.abort();
    }
  }

  /**
   * @param {object} fields
   * @param {number} number of the copy, from 1
   * @param {AbortSignal} signal
   * @returns {Promise<SyncResponse>}
   */
  async #sendCopy(fields, number, signal) {
    const endpoints = [...this.#cluster.inTurn()];
    const endpoint = /** @type {Endpoint} */ (endpoints[number % endpoints.length]);
    this.#session.weakenLateTakeovers();

    const sentAt = performance.now();
    const answer = await this.#cluster.send(endpoint, { ...syncRequest(fields), signal }, this.#session.renewEveryMs);
    if (endpoint !== endpoints[0]) this.#cluster.rotate();
    return { answer, sentAt };
  }

  /** Avoids a process of 0.4.0. After the lease, a session without members is better than none. */
  #passOldProcess() {
    const session = this.#session;
    this.#cluster.rotate();

    if (!session.members.hasSent) {
      session.forgetMemberRules();
    } else if (!session.mayLive && !this.#startsOver) {
      this.#startsOver = true;
      this.#identity = { ...this.#identity, nonce: randomUUID() };
    }
  }

  /** Waits for the next change, or until the next renewal is due. */
  async #idle() {
    const session = this.#session;
    if (session.hasUnsent || session.isClosed) return;

    await new Promise((resolve) => {
      const timer = setTimeout(resolve, session.pauseMs);
      session.onChange = () => {
        clearTimeout(timer);
        resolve(undefined);
      };
    });
  }
}

/** @param {object} fields */
function syncRequest(fields) {
  return { method: 'POST', path: '/v1/sessions:sync', body: json(fields) };
}

/**
 * @param {Service} service
 * @param {Target} target
 * @param {Push} push
 * @param {PushOptions} [options]
 */
function pushWith(service, target, push, options) {
  if ('user' in target) return service.pushToUser(target.user, push, options);
  if ('connection' in target) return service.pushToConnection(target.connection, push, options);
  if ('topic' in target) return service.pushToTopic(target.topic, push, options);
  if ('topics' in target) return service.pushToTopics(target.topics, push, options);
  if ('session' in target) return service.pushToSession(target.session, push, options);
  return service.broadcast(push, options);
}
