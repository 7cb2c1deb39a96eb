/** Requests to one process after another, until one has an answer or the deadline passes. */
import { validateHeaderValue } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { roundOver } from './addresses.js';
import { Endpoint } from './endpoint.js';
import { SwitchboardError, isTransient } from './errors.js';
import { Multiplexer } from './multiplexer.js';
import { keyIn } from './secret-file.js';

/** @import { Request } from './endpoint.js' */

/** First and longest pause after all processes have failed. */
const PAUSE_MS = { first: 50, max: 2000 };

/** Default time for all attempts. That of a push outlasts a planned restart of the message store. */
export const DEADLINE_MS = { call: 10_000, push: 20_000 };

/**
 * @typedef {object} ClusterSettings
 * @property {string | readonly string[]} apis URLs of some processes: a list, or a text with commas
 * @property {string} [key] key, or the content of its file. Without TLS it goes only to private
 *   addresses
 * @property {string} [app] app, if the key does not select one
 * @property {string | Buffer} [ca] certificate authorities in PEM, in place of the usual ones
 * @property {number} [deadlineMs] time for all attempts of a call; default 10,000, and 20,000 for
 * a push
 * @property {number} [attemptMs] time for one attempt; default 4,000
 */

/**
 * @typedef {object} CallOptions
 * @property {number} [deadlineMs] time for all attempts of this call
 * @property {AbortSignal} [signal] ends the call with the reason of the signal
 */

/**
 * Lookup or push that a stream can carry. Its request is built only if an attempt needs it.
 * @typedef {{ frame: import('./frames.js').Frame | undefined, route: () => Request }} Operation
 */

/**
 * Request that is safe to repeat. `waitMs` is the time that it asks the cluster to wait.
 * @typedef {(Request | Operation) & CallOptions & { waitMs?: number, isPush?: boolean }} Call
 */

/** HTTP APIs of one cluster. */
export class Cluster {
  #endpoints;
  /** @type {Map<Endpoint, Multiplexer>} */
  #multiplexers = new Map();
  #headers;
  #deadlineMs;
  #attemptMs;
  /** Index of the endpoint for the next request. It stays until that endpoint fails. */
  #preferred = 0;
  #closing = new AbortController();

  /** @param {ClusterSettings} settings */
  constructor({ apis, key, app, ca, deadlineMs, attemptMs = 4000 }) {
    const addresses = (typeof apis === 'string' ? apis.split(',') : apis).map((api) => api.trim()).filter(Boolean);
    if (addresses.length === 0) throw new TypeError('apis: at least one URL is needed');

    this.#endpoints = addresses.map((address) => new Endpoint(address, ca, Boolean(key)));

    this.#headers = {
      'Content-Type': 'application/json',
      // This header leaves `Authorization` to the credentials of a proxy in the URL.
      ...(key ? { 'X-API-Key': keyIn(key) } : {}),
      ...(app === undefined ? {} : { 'Switchboard-App': app }),
    };
    for (const [name, value] of Object.entries(this.#headers)) validateHeaderValue(name, value);

    for (const endpoint of this.#endpoints) {
      this.#multiplexers.set(endpoint, new Multiplexer(endpoint, this.#headers, (turn) => this.avoid(endpoint, turn)));
    }

    this.#deadlineMs = deadlineMs;
    this.#attemptMs = attemptMs;
  }

  /**
   * Repeats a request until a process answers or refuses it.
   * @param {Call} call
   * @returns {Promise<{ answer: any, lost: boolean }>} `lost`: an earlier attempt may have applied
   */
  async call(call) {
    const { waitMs = 0, isPush, signal } = call;
    const frame = 'frame' in call && call.frame;
    const deadlineMs = call.deadlineMs ?? this.#deadlineMs ?? (isPush ? DEADLINE_MS.push : DEADLINE_MS.call);
    let now = performance.now();
    const deadline = now + deadlineMs + waitMs;

    /** @type {Failures | undefined} */
    let failures;
    for (let round = 0; ; round++) {
      for (const endpoint of this.inTurn()) {
        const { turn } = endpoint.addresses;
        const withinMs = Math.max(1, Math.min(deadline - now, this.#attemptMs + waitMs));

        try {
          const streamed = frame && this.#multiplexers.get(endpoint)?.send(frame, now, withinMs, signal);
          let answer = streamed && (await streamed);
          if (!answer) {
            const restMs = streamed ? Math.max(1, now + withinMs - performance.now()) : withinMs;
            answer = await this.send(endpoint, 'route' in call ? { ...call.route(), signal } : call, restMs);
          }
          return { answer, lost: failures?.lost ?? false };
        } catch (error) {
          if (isTransient(error)) this.avoid(endpoint, turn);
          failures ??= new Failures();
          failures.add(endpoint.name, error);
        }

        now = performance.now();
        if (now >= deadline) throw failures.summary();
      }

      await /** @type {Failures} */ (failures).pause(round, deadline - now, signal);
      now = performance.now();
    }
  }

  /** Sends the next request to another process. */
  rotate() {
    this.avoid(/** @type {Endpoint} */ (this.#endpoints[this.#preferred]));
  }

  /**
   * Signal that aborts at `close`.
   * @returns {AbortSignal}
   */
  get closed() {
    return this.#closing.signal;
  }

  close() {
    this.#closing.abort();
    for (const endpoint of this.#endpoints) endpoint.close();
    for (const multiplexer of this.#multiplexers.values()) multiplexer.close();
  }

  /** Headers of every request. */
  get headers() {
    return this.#headers;
  }

  /** Time for one attempt. */
  get attemptMs() {
    return this.#attemptMs;
  }

  /** Time for all attempts of a request that is no push. */
  get deadlineMs() {
    return this.#deadlineMs ?? DEADLINE_MS.call;
  }

  /** @returns {readonly Endpoint[]} */
  get endpoints() {
    return this.#endpoints;
  }

  /** Endpoints for one attempt at each address, from the preferred one on. */
  inTurn() {
    return roundOver(this.#endpoints, this.#preferred);
  }

  /**
   * @param {Endpoint} endpoint
   * @param {Request} request
   * @param {number} withinMs
   */
  send(endpoint, request, withinMs) {
    return endpoint.send({ ...request, headers: { ...this.#headers, ...request.headers } }, withinMs);
  }

  /**
   * Sends the next request to another process than this one.
   * @param {Endpoint} endpoint
   * @param {number} [turn] of its addresses at the start of the failed attempt
   */
  avoid(endpoint, turn) {
    endpoint.addresses.skip(turn);
    if (this.#endpoints[this.#preferred] !== endpoint) return;
    this.#preferred = (this.#preferred + 1) % this.#endpoints.length;
  }
}

/** Failed attempts of one call. */
class Failures {
  /** Whether an attempt may have taken effect. */
  lost = false;
  retryAfterMs = 0;
  /** @type {Map<string, string>} */
  #reasons = new Map();

  /**
   * Notes a failure, and throws if another attempt is of no use.
   * @param {string} name
   * @param {unknown} error
   */
  add(name, error) {
    if (!(error instanceof SwitchboardError)) throw error;
    this.#reasons.set(name, `${name}: ${error.message}`);
    // After a lost response, not even `offline` proves that the request had no effect.
    if (!isTransient(error)) throw this.lost ? this.summary() : error;

    this.lost ||= error.code === 'unknown';
    this.retryAfterMs = Math.max(this.retryAfterMs, error.retryAfterMs ?? 0);
  }

  /**
   * Waits for the next round, and throws if no time would be left for it.
   * @param {number} round
   * @param {number} leftMs
   * @param {AbortSignal | undefined} signal
   */
  async pause(round, leftMs, signal) {
    const pauseMs = Math.max(backoff(round), this.retryAfterMs);
    if (pauseMs >= leftMs) throw this.summary();

    await pause(pauseMs, signal);
    this.retryAfterMs = 0;
  }

  summary() {
    const reasons = [...this.#reasons.values()].join('; ');
    const details = { retryAfterMs: this.retryAfterMs || undefined };
    if (this.lost) return new SwitchboardError('unknown', `${reasons}; the request may have taken effect`, details);
    return new SwitchboardError('unavailable', reasons, details);
  }
}

/**
 * Pause after a number of earlier failures, with jitter.
 * @param {number} failures
 */
export function backoff(failures) {
  return Math.min(PAUSE_MS.first * 2 ** failures, PAUSE_MS.max) * (0.5 + Math.random() / 2);
}

/**
 * Waits, or throws the reason of the signal.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 */
export async function pause(ms, signal) {
  await sleep(ms, undefined, { signal }).catch(() => signal?.throwIfAborted());
}
