/** Check of the signatures on requests to webhooks, upstream and authorization services. */
import { createHmac, timingSafeEqual } from 'node:crypto';
import { camelCased } from './encoding.js';
import { SwitchboardError } from './errors.js';
import { NAMES } from './options.js';
import { secretsIn } from './secret-file.js';
import { checkNames } from './spelling.js';

/** Prefix of a secret in base64. Any other secret is the key itself. */
const ENCODED_PREFIX = 'whsec_';

/**
 * Headers of `node:http`, or of `fetch`.
 * @typedef {Record<string, string | string[] | undefined>
 *   | { get(name: string): string | null }} RequestHeaders
 */

/** Verifier of requests from Switchboard. */
export class WebhookVerifier {
  /** @type {Buffer[]} */
  #keys;
  #toleranceMs;

  /**
   * @param {string | readonly string[]} secrets one secret, or several while they change. Text
   *   with a line break is the content of a secret file
   * @param {{ toleranceMs?: number }} [options] maximum difference of the clocks; default 5 minutes
   */
  constructor(secrets, options = {}) {
    checkNames(options, NAMES.verifier);
    const { toleranceMs = 300_000 } = options;
    this.#keys = [secrets].flat().flatMap((secret) => secretsIn('secrets', secret)).map(keyOf);
    if (this.#keys.length === 0 || this.#keys.some((key) => key.length === 0)) {
      throw new TypeError('secrets: missing or empty');
    }
    this.#toleranceMs = toleranceMs;
  }

  /**
   * Returns the JSON of a genuine request. Otherwise throws an error with the code `signature`.
   * @param {string | Uint8Array} body as it was received
   * @param {RequestHeaders} headers
   * @returns {unknown}
   */
  verify(body, headers) {
    const id = header(headers, 'webhook-id');
    const timestamp = header(headers, 'webhook-timestamp');
    const offered = header(headers, 'webhook-signature')
      .split(' ')
      .map((signature) => Buffer.from(signature));

    if (!(Math.abs(Date.now() - Number(timestamp) * 1000) <= this.#toleranceMs)) {
      throw refusal('webhook-timestamp is not recent');
    }

    const isGenuine = this.#keys.some((key) => {
      const expected = Buffer.from(
        `v1,${createHmac('sha256', key).update(`${id}.${timestamp}.`).update(body).digest('base64')}`,
      );
      return offered.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected));
    });
    if (!isGenuine) throw refusal('no signature matches');

    return JSON.parse(typeof body === 'string' ? body : new TextDecoder().decode(body));
  }

  /**
   * Returns the events of a genuine request to a webhook, or throws as `verify` does.
   * @template {import('./events.js').MemberChange | import('./events.js').InboxChange} [Further=never]
   *   `MemberChange`, `InboxChange` or both, for a webhook whose `types` name their events
   * @param {string | Uint8Array} body as it was received
   * @param {RequestHeaders} headers
   * @returns {(import('./events.js').Change | import('./events.js').Compacted | Further)[]}
   */
  events(body, headers) {
    return /** @type {{ events: object[] }} */ (this.verify(body, headers)).events.map(camelCased);
  }
}

/** @param {string} secret */
function keyOf(secret) {
  return secret.startsWith(ENCODED_PREFIX)
    ? Buffer.from(secret.slice(ENCODED_PREFIX.length), 'base64')
    : Buffer.from(secret);
}

/**
 * @param {RequestHeaders} headers
 * @param {string} name in lower case
 */
function header(headers, name) {
  const value =
    typeof headers.get === 'function'
      ? headers.get(name)
      : Object.entries(headers).find(([other]) => other.toLowerCase() === name)?.[1];
  if (!value) throw refusal(`${name} is missing`);
  return [value].flat().join(' ');
}

/** @param {string} why */
function refusal(why) {
  return new SwitchboardError('signature', why);
}
