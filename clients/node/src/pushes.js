/** Bodies and results of pushes. */
import { camelCased } from './encoding.js';
import { SwitchboardError, errorOf, isTransient } from './errors.js';
import { NAMES } from './options.js';
import { checkNames, nonEmpty } from './spelling.js';

/**
 * @import { Names } from './spelling.js'
 * @import { UserId } from './users.js'
 */

/**
 * @typedef {object} Push
 * @property {unknown} data any JSON value, or bytes in a `Uint8Array` or an `ArrayBuffer`
 * @property {string} [event] name of the message
 * @property {'none' | 'written' | 'client'} [ack] condition for `delivered`; default `written`
 * @property {number} [timeoutMs] maximum wait for `ack`; default 2,000
 * @property {number} [ttlMs] how long the message waits for disconnected clients
 * @property {boolean} [store] true stores a push to a user; false skips the rule of a topic
 * @property {readonly string[]} [devices] only these devices, at least one
 * @property {readonly string[]} [except] not these connections
 * @property {number} [ratePerS] connections per second, for a topic or everybody with `ack` `none`
 */

/**
 * Receiver of a push.
 * @typedef {{ user: UserId } | { connection: string } | { topic: string }
 *   | { topics: readonly string[] } | { session: string } | { all: true }} Target
 */

/** @typedef {Push & ({ user: UserId } | { connection: string } | { topic: string })} BatchItem */

/**
 * `idempotencyKey` lets the application repeat the call; by default each call has a random one.
 * @typedef {import('./service.js').ReadOptions & { idempotencyKey?: string }} PushOptions
 */

/**
 * The message went out. `delivered`, `partial`, `failed`: it reached all, some or none of the
 * connections. `accepted`: it waits for sockets or disconnected clients, or is stored. `stale`:
 * nothing failed, but the cluster had no majority, so the message may have missed new clients.
 * @typedef {object} Sent
 * @property {'delivered' | 'partial' | 'failed' | 'accepted' | 'stale'} outcome
 * @property {string} id ID of the message
 * @property {number} delivered connections that got the message
 * @property {number} failed connections that did not get it, or not in time
 * @property {number} queued disconnected clients that get it if they resume
 * @property {number} replyErrors connections that acknowledged it, and whose reply is lacking
 * @property {number} revision
 * @property {string} [position] place of a stored message in its stream
 * @property {boolean} [offline] whether a stored message found nobody; absent if unknown
 */

/**
 * @typedef {object} Receipt
 * @property {string} connection
 * @property {string} gateway
 * @property {number} epoch
 * @property {'acked' | 'written' | 'queued' | 'gone' | 'fenced' | 'slow' | 'refused'
 *   | 'unreachable' | 'timeout'} status
 * @property {unknown} [reply] answer of the client, with `ack` `client`
 * @property {'missing' | 'listener_failed' | 'too_large' | 'invalid' | 'dropped'} [replyError] with
 *   the status `acked`: reason why the answer is lacking
 */

/**
 * Nobody was connected. This is exact.
 * @typedef {object} Offline
 * @property {'offline'} outcome
 * @property {true} offline
 * @property {undefined} [position]
 * @property {number} queued disconnected clients that still get the message if they resume
 * @property {number} asOfRevision
 */

/**
 * No result before the deadline. `unavailable`: nothing was sent. `unknown`: the message may have
 * arrived. Neither says anything about who is connected.
 * @typedef {object} Unsettled
 * @property {'unavailable' | 'unknown'} outcome
 * @property {SwitchboardError} error
 * @property {string} idempotencyKey key with which the call can be repeated
 * @property {undefined} [offline]
 * @property {undefined} [position]
 */

/**
 * The cluster refused this part of a request.
 * @typedef {object} Refused
 * @property {'refused'} outcome
 * @property {SwitchboardError} error
 * @property {undefined} [offline]
 * @property {undefined} [position]
 */

/**
 * @typedef {(Sent & { results: Receipt[], unanswered: string[] }) | Offline | Unsettled} PushResult
 */

/** @typedef {Sent | Offline | Unsettled | Refused} UserResult */

/**
 * Call that a result belongs to. `lost`: an earlier attempt may have delivered the message.
 * @typedef {{ idempotencyKey: string, lost: boolean }} Attempts
 */

/**
 * Checks both arguments of a push. A name in the wrong one does no harm if the right one has it
 * with the same value.
 * @param {Push} push
 * @param {PushOptions | undefined} options
 * @param {Names} names
 * @param {Names} [optionNames]
 */
export function checkPush(push, options, names, optionNames = NAMES.pushOptions) {
  const isInBoth = (/** @type {string} */ name) => Object(push)[name] === Object(options)[name];
  checkNames(push, names, (name) => optionNames.known.includes(name) && isInBoth(name));
  checkNames(options, optionNames, (name) => names.known.includes(name) && isInBoth(name));
  nonEmpty('devices', push.devices);
}

/** @param {Push} push */
export function pushBody(push) {
  const bytes = copyOfBytes(push.data);
  // A spread of the terms would take a third of the time of a push.
  const body = /** @type {Record<string, unknown>} */ (pushTerms(push));
  if (bytes) body.data_b64 = bytes.toString('base64');
  else body.data = push.data;
  return body;
}

/**
 * Fields of a push beside its payload.
 * @param {Push} push
 */
export function pushTerms({ event, ack, timeoutMs, ttlMs, store, devices, except, ratePerS }) {
  return { event, ack, store, devices, except, timeout_ms: timeoutMs, ttl_ms: ttlMs, rate_per_s: ratePerS };
}

/**
 * @param {unknown} data
 * @returns {Buffer | undefined} nothing for a JSON value
 */
export function copyOfBytes(data) {
  const bytes = data instanceof ArrayBuffer ? new Uint8Array(data) : data;
  return bytes instanceof Uint8Array ? Buffer.from(bytes) : undefined;
}

/**
 * Result of a response with a report.
 * @param {any} answer
 * @param {Attempts} attempts
 * @returns {PushResult}
 */
export function pushResult(answer, attempts) {
  /** @type {any} */
  const result = sent(answer, attempts);
  if (result.error) return result;

  if (answer.sessions) result.sessions = answer.sessions;
  // Renaming is slow, and only one field of a receipt needs it.
  result.results = answer.results.map((/** @type {any} */ one) => (one.reply_error ? camelCased(one) : one));
  result.unanswered = answer.unanswered ?? [];
  return result;
}

/**
 * Result of an item of a batch.
 * @param {any} answer
 * @param {Attempts} attempts
 * @returns {PushResult | Refused}
 */
export function itemResult(answer, attempts) {
  return answer.error ? errorResult(errorOf(answer, true), attempts) : pushResult(answer, attempts);
}

/**
 * Result for one user of a list.
 * @param {any} entry
 * @param {any} answer
 * @param {Attempts} attempts
 * @returns {UserResult}
 */
export function userResult(entry, { id, revision, stale }, attempts) {
  const code = entry.outcome;
  if (['delivered', 'partial', 'failed', 'accepted'].includes(code)) {
    return sent({ id, revision, stale, ...entry }, attempts);
  }

  return errorResult(
    errorOf({ ...entry, error: { code, message: `the result for this user is ${code}` } }, true),
    attempts,
  );
}

/**
 * @param {SwitchboardError} error
 * @param {Attempts} attempts
 * @returns {Offline | Unsettled | Refused}
 */
export function errorResult(error, { idempotencyKey, lost }) {
  const { code, body } = error;
  if (lost) return unknown(error.message, idempotencyKey);
  if (code === 'offline') {
    return { outcome: 'offline', offline: true, queued: body.queued ?? 0, asOfRevision: body.as_of_revision };
  }
  return isTransient(error) ? { outcome: error.code, error, idempotencyKey } : { outcome: 'refused', error };
}

/**
 * @param {any} answer
 * @param {Attempts} attempts
 * @returns {Sent | Unsettled}
 */
function sent(answer, { idempotencyKey, lost }) {
  const { id, outcome, delivered = 0, failed = 0, queued = 0, revision, stale, position, offline } = answer;
  if (lost && outcome === 'failed' && !position) return unknown('no connection was reached', idempotencyKey);

  const isStale = stale && (outcome === 'delivered' || outcome === 'accepted');
  const replyErrors = answer.reply_errors ?? 0;
  const result = { outcome: isStale ? 'stale' : outcome, id, delivered, failed, queued, replyErrors, revision };
  return position ? { ...result, position, offline } : result;
}

/**
 * @param {string} latest result of the last attempt
 * @param {string} idempotencyKey
 * @returns {Unsettled}
 */
function unknown(latest, idempotencyKey) {
  const error = new SwitchboardError('unknown', `${latest}; an earlier attempt may have delivered the message`);
  return { outcome: 'unknown', error, idempotencyKey };
}
