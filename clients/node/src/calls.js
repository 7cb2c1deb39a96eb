/**
 * Calls to one client: body, attempts and result.
 *
 * A call has no idempotency key. It is sent again only if it had no connection to a process, or if
 * the process has answered `"applied":"no"` for a cause that another process may not have.
 */
import { setImmediate } from 'node:timers/promises';
import { backoff, pause } from './cluster.js';
import { json, segment } from './encoding.js';
import { HandlerError, SwitchboardError } from './errors.js';
import { NAMES } from './options.js';
import { checkNames, nonEmpty } from './spelling.js';
import { userName } from './users.js';

/** @import { CallOptions, Cluster } from './cluster.js' */

/** Default of `timeoutMs`, as in the API. */
const TIMEOUT_MS = 30_000;

/** Maximum of `timeoutMs` and `waitMs`, as in the API. */
const MS_MAX = 300_000;

/** Time for a process to read the directory and to respond, beyond the wait and the timeout. */
const GRACE_MS = 5000;

/** Statuses with which a process or a proxy refuses a request before it passes anything on. */
const REFUSALS = [301, 302, 307, 308, 400, 401, 403, 404, 405, 407, 411, 413, 414, 415, 421, 431];

/**
 * @typedef {object} CallTerms
 * @property {readonly string[]} [devices] only a connection of these devices, at least one
 * @property {number} [timeoutMs] maximum wait for the answer, up to 300,000; default 30,000
 */

/** @typedef {CallTerms & CallOptions} ConnectionCallOptions */

/**
 * `waitMs` is the maximum wait for a connection of the user, up to 300,000; default 0.
 * @typedef {ConnectionCallOptions & { waitMs?: number }} UserCallOptions
 */

/**
 * @typedef {object} Answerer
 * @property {string} id ID of the call, as the client saw it
 * @property {string} connection
 * @property {string} gateway
 * @property {number} granted revision at which the connection was granted
 */

/** @typedef {Answerer & { outcome: 'reply', reply: unknown }} CallReply */

/**
 * The handler of the client has failed, or the client has none for the event.
 * @typedef {Answerer & { outcome: 'error', error: HandlerError }} CallError
 */

/**
 * No client has got the call, and none will.
 * @typedef {object} CallNotSent
 * @property {'not_sent'} outcome
 * @property {'offline' | 'several_connections' | 'no_calls' | 'too_many_calls' | 'closing'
 *   | 'fenced' | 'unreachable' | 'stalled' | 'no_majority' | 'stopping' | 'rate_limited'
 *   | 'unavailable'} reason
 * @property {SwitchboardError} error
 * @property {{ connection: string, device: string }[]} connections with `several_connections`: up
 *   to 16 of them
 */

/**
 * The client may have carried out the call.
 * @typedef {object} CallUnknown
 * @property {'unknown'} outcome
 * @property {'timeout' | 'disconnected' | 'gateway_lost' | 'no_response'} reason
 * @property {SwitchboardError} error
 */

/** @typedef {CallReply | CallError | CallNotSent | CallUnknown} CallResult */

/**
 * Further attempts that can mend a failure. `elsewhere`: one at each other process. `later`: also
 * further rounds, until the deadline.
 * @typedef {'none' | 'elsewhere' | 'later'} Retry
 */

/** @typedef {{ result: CallResult, retry: Retry }} Attempt */

/**
 * @param {Cluster} cluster
 * @param {'user' | 'connection'} kind
 * @param {import('./users.js').UserId} name
 * @param {{ event: string, data: unknown }} message
 * @param {UserCallOptions} [options]
 * @returns {Promise<CallResult>}
 */
export async function callClient(cluster, kind, name, { event, data }, options = {}) {
  checkNames(options, kind === 'user' ? NAMES.userCall : NAMES.connectionCall);
  if (data instanceof ArrayBuffer || ArrayBuffer.isView(data)) throw new TypeError('data: a call has JSON, not bytes');

  const { devices, deadlineMs, signal } = options;
  const waitMs = kind === 'user' ? milliseconds('waitMs', options.waitMs ?? 0, 0) : 0;
  const timeoutMs = milliseconds('timeoutMs', options.timeoutMs ?? TIMEOUT_MS, 1);

  const path = `/v1/${kind}s/${segment(kind === 'user' ? userName(name) : /** @type {string} */ (name))}/call`;
  // The application may change `data` between two attempts.
  const fields = json({ event, data, devices: nonEmpty('devices', devices), timeout_ms: timeoutMs }).subarray(1);
  const waitEnd = performance.now() + waitMs;

  /** @param {import('./endpoint.js').Endpoint} endpoint */
  async function send(endpoint) {
    // On an idle connection that the peer has closed, the call would end as unknown. From any phase
    // of the loop, two turns include one in which it reads the ends of such connections.
    await setImmediate();
    await setImmediate();

    const restMs = Math.min(waitMs, Math.max(0, Math.ceil(waitEnd - performance.now())));
    const body = Buffer.concat([Buffer.from(`{"wait_ms":${restMs},`), fields]);
    const request = { method: 'POST', path, body, changes: true, connectMs: cluster.attemptMs, signal };
    return cluster.send(endpoint, request, cluster.attemptMs + restMs + timeoutMs + GRACE_MS);
  }

  return sendAtMostOnce(cluster, send, waitEnd + (deadlineMs ?? cluster.deadlineMs), signal);
}

/**
 * @param {Cluster} cluster
 * @param {(endpoint: import('./endpoint.js').Endpoint) => Promise<unknown>} send
 * @param {number} deadline time after which no attempt starts
 * @param {AbortSignal} [signal]
 * @returns {Promise<CallResult>}
 */
async function sendAtMostOnce(cluster, send, deadline, signal) {
  const isOver = (pauseMs = 0) => cluster.closed.aborted || !(performance.now() + pauseMs < deadline);
  const refusals = new Refusals();

  for (let round = 0; ; round++) {
    for (const endpoint of cluster.inTurn()) {
      const { turn } = endpoint.addresses;
      const { result, retry } = await send(endpoint).then(ofAnswer, (error) => {
        // The reason of a signal can be any error, and says nothing about this call.
        signal?.throwIfAborted();
        return ofFailure(error);
      });

      const isSilent = 'reason' in result && result.reason === 'no_response';
      if (retry !== 'none' || isSilent) cluster.avoid(endpoint, turn);
      if (retry === 'none' || result.outcome !== 'not_sent') return result;

      refusals.add(endpoint.name, result, retry);
      if (isOver()) return refusals.summary();
    }

    const pauseMs = refusals.pauseMs(round);
    if (isOver(pauseMs)) return refusals.summary();
    await pause(pauseMs, signal);
    if (isOver()) return refusals.summary();
  }
}

/** Latest attempt of a call at each process. None of them has reached a client. */
class Refusals {
  /** @type {Map<string, CallNotSent & { retry: Retry }>} */
  #latest = new Map();

  /**
   * @param {string} name
   * @param {CallNotSent} result
   * @param {Retry} retry
   */
  add(name, result, retry) {
    this.#latest.set(name, { ...result, retry });
  }

  /**
   * Pause before the next round; infinite if that round would be of no use.
   * @param {number} round
   */
  pauseMs(round) {
    const all = [...this.#latest.values()];
    // The wait for an unreachable gateway is that of `waitMs`, which is over.
    if (all.some(({ reason }) => reason === 'unreachable')) return Infinity;
    if (all.every(({ retry }) => retry !== 'later')) return Infinity;
    return Math.max(backoff(round), ...all.map(({ error }) => error.retryAfterMs ?? 0));
  }

  /** Result with the reason of a process that has responded, and the messages of all. */
  summary() {
    const all = [...this.#latest.values()];
    const { reason, error } = /** @type {CallNotSent} */ (all.filter((one) => one.error.status).at(-1) ?? all.at(-1));
    const message = [...this.#latest].map(([name, one]) => `${name}: ${one.error.message}`).join('; ');
    return notSent(reason, new SwitchboardError(error.code, message, error));
  }
}

/**
 * @param {any} answer
 * @returns {Attempt}
 */
function ofAnswer(answer) {
  const { id, connection, gateway, granted, reply = null, error } = answer ?? {};
  if (typeof granted !== 'number') {
    const foreign = new SwitchboardError('unknown', 'a response that is not from Switchboard');
    return final(unknown('no_response', foreign));
  }

  const answerer = { id, connection, gateway, granted };
  if (!error) return final({ outcome: 'reply', reply, ...answerer });
  return final({ outcome: 'error', error: new HandlerError(error.code, error.message, error.data), ...answerer });
}

/**
 * Meaning of a failed attempt. Throws if the request itself is refused.
 * @param {unknown} error
 * @returns {Attempt}
 */
function ofFailure(error) {
  if (!(error instanceof SwitchboardError)) throw error;
  const { code, status, body } = error;
  const applied = body.error?.applied;

  // Without a response, only a request that had no connection is `unavailable`.
  if (status === undefined) {
    if (code === 'unavailable') return { result: notSent('unavailable', error), retry: 'later' };
    return final(unknown('no_response', error));
  }

  if (applied === 'unknown') return final(unknown(body.reason ?? 'no_response', error));
  if (code === 'offline') return final(notSent('offline', error));

  const fallback = status === 429 ? 'rate_limited' : 'unavailable';
  if (applied === 'no' && (body.reason || code === 'unavailable')) {
    return { result: notSent(body.reason ?? fallback, error), retry: retryOf(body) };
  }
  if (status === 429) return final(notSent(fallback, error));

  if (REFUSALS.includes(status)) throw error;
  return final(unknown('no_response', error));
}

/**
 * Attempt that no other one follows.
 * @param {CallResult} result
 * @returns {Attempt}
 */
function final(result) {
  return { result, retry: 'none' };
}

/**
 * @param {Record<string, any>} refusal body with `"applied":"no"`
 * @returns {Retry}
 */
function retryOf({ reason, connection }) {
  if (reason === 'unreachable') return 'elsewhere';
  // The limit of a connection is the same for every process.
  if (reason === 'too_many_calls') return connection ? 'none' : 'later';
  return [undefined, 'stopping', 'no_majority'].includes(reason) ? 'later' : 'none';
}

/**
 * @param {CallNotSent['reason']} reason
 * @param {SwitchboardError} error
 * @returns {CallNotSent}
 */
function notSent(reason, error) {
  return { outcome: 'not_sent', reason, error, connections: error.body.connections ?? [] };
}

/**
 * @param {CallUnknown['reason']} reason
 * @param {SwitchboardError} error
 * @returns {CallUnknown}
 */
function unknown(reason, error) {
  return { outcome: 'unknown', reason, error: new SwitchboardError('unknown', error.message, error) };
}

/**
 * Checks a time here, because a timer with an invalid one would cut the call off at once.
 * @param {string} name
 * @param {number} ms
 * @param {number} min
 */
function milliseconds(name, ms, min) {
  if (typeof ms !== 'number' || !(ms >= min && ms <= MS_MAX)) {
    throw new TypeError(`${name}: not within ${min} and ${MS_MAX}`);
  }
  return Math.ceil(ms);
}
