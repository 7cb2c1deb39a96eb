/** Lookups and pushes of a service as frames. One that has no frame takes its HTTP route. */
import { activeTraceFields } from './trace.js';

/** Size of the largest frame. A larger one would delay the frames behind it. */
const BYTES_MAX = 16_384;

/** Idempotency key that HTTP passes on unchanged. */
const PLAIN_KEY = /^(?! )[^\p{Cc}\p{Cs}]+(?<! )$/u;

/** Lone surrogate in JSON. Only its route knows whether it is valid in that place. */
const SURROGATE = /\\ud[89a-f]/i;

/** @typedef {{ type: 'lookup' | 'push', body: string, envelope: string }} Frame */

/**
 * @param {string} body JSON
 * @param {string} query with its question mark, or empty
 */
export function lookupFrame(body, query) {
  return frameOf('lookup', body, queryField(query));
}

/**
 * @param {string} body JSON of the request to the route
 * @param {string} receiver further field as JSON with a comma before it, or empty
 * @param {string} query
 * @param {string} idempotencyKey
 */
export function pushFrame(body, receiver, query, idempotencyKey) {
  if (body === '{}' || typeof idempotencyKey !== 'string' || !PLAIN_KEY.test(idempotencyKey)) return undefined;

  const whole = `{"idempotency_key":${JSON.stringify(idempotencyKey)}${receiver},${body.slice(1)}`;
  return frameOf('push', whole, `,"independent":true${queryField(query)}${activeTraceFields()}`);
}

/** @param {string} query percent-encoded, and so without need for escapes */
function queryField(query) {
  return query && `,"query":"${query.slice(1)}"`;
}

/**
 * @param {Frame['type']} type
 * @param {string} body
 * @param {string} envelope
 * @returns {Frame | undefined}
 */
function frameOf(type, body, envelope) {
  const length = body.length + envelope.length;
  const fits = length * 3 <= BYTES_MAX || (length <= BYTES_MAX && Buffer.byteLength(body + envelope) <= BYTES_MAX);
  return fits && !SURROGATE.test(body) ? { type, body, envelope } : undefined;
}
