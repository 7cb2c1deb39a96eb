/** Tokens for clients, as JWTs. */
import { KeyObject, createHmac, createPrivateKey, createSecretKey, sign } from 'node:crypto';
import { NAMES } from './options.js';
import { secretsIn } from './secret-file.js';
import { checkNames } from './spelling.js';
import { userName, userNames } from './users.js';

/** @import { UserId } from './users.js' */

/** Shortest secret that a gateway accepts. */
const SECRET_BYTES_MIN = 32;

/** Longest lifetime that a gateway accepts: 400 days. */
const TTL_MS_MAX = 400 * 86_400_000;

/** Algorithms by the type or the curve of a key, each with its hash. */
const ALGORITHMS = new Map([
  ['secret', { alg: 'HS256', hash: 'sha256' }],
  ['rsa', { alg: 'RS256', hash: 'sha256' }],
  ['prime256v1', { alg: 'ES256', hash: 'sha256' }],
  ['secp384r1', { alg: 'ES384', hash: 'sha384' }],
  ['ed25519', { alg: 'EdDSA', hash: null }],
]);

/**
 * @typedef {object} SignerSettings
 * @property {string | Buffer} [secret] secret of the gateways or of the `app`. Text with a line
 *   break is the content of a secret file, whose first secret signs
 * @property {string | Buffer | KeyObject} [privateKey] RSA, P-256, P-384 or Ed25519 key in PEM
 * @property {string} [keyId] `kid` of the key in a key set
 * @property {string} [app]
 * @property {string} [audience]
 * @property {string} [issuer]
 */

/**
 * @typedef {object} Rights
 * @property {number} [ttlMs] lifetime of the token; default 1 hour, at most 400 days
 * @property {readonly string[]} [topics] topics with which the connection starts
 * @property {readonly string[]} [subscribe] patterns of topics to which the client can subscribe
 * @property {readonly string[]} [publish] patterns of topics to which the client can publish
 * @property {readonly UserId[]} [follow] patterns of users whom the client can follow
 * @property {boolean | readonly string[]} [presence] patterns of topics whose presence the client
 *   can see, or true for all its topics. Without it, the client sets no status either
 * @property {string} [device]
 * @property {Record<string, unknown>} [meta] metadata that lookups show
 * @property {'multi' | 'newest_wins' | 'oldest_wins'} [policy]
 * @property {'user' | 'device'} [per]
 * @property {'wait' | 'immediate'} [handover]
 * @property {number} [max] connections of the user, with the policy `multi`
 */

/** Issuer of tokens. It needs no connection to the cluster. */
export class TokenSigner {
  #key;
  #hash;
  #header;
  #claims;

  /** @param {SignerSettings} settings */
  constructor(settings) {
    checkNames(settings, NAMES.signer);
    const { secret, privateKey, keyId, app, audience, issuer } = settings;

    this.#key = keyOf(secret, privateKey);
    const kind = this.#key.asymmetricKeyDetails?.namedCurve ?? this.#key.asymmetricKeyType ?? this.#key.type;
    const algorithm = ALGORITHMS.get(kind);
    if (!algorithm) throw new TypeError(`privateKey: gateways accept no key of the type ${kind}`);

    this.#hash = algorithm.hash;
    this.#header = encode({ alg: algorithm.alg, typ: 'JWT', kid: keyId });
    this.#claims = { app, aud: audience, iss: issuer };
  }

  /**
   * Token with which a user connects.
   * @param {UserId} user
   * @param {Rights} [rights]
   */
  connection(user, rights = {}) {
    checkRights(rights, NAMES.rights);
    const { ttlMs = 3_600_000, topics, subscribe, publish, presence, device, meta, policy, per, handover, max } = rights;
    const follow = Array.isArray(rights.follow) ? userNames(rights.follow) : rights.follow;
    return this.#sign(user, ttlMs, { topics, subscribe, publish, follow, presence, device, meta, policy, per, handover, max });
  }

  /**
   * Token with which a connected user subscribes to exactly this topic. It opens no connection.
   * @param {UserId} user
   * @param {string} topic
   * @param {{ ttlMs?: number, presence?: boolean }} [options] lifetime of the token, by default 5
   *   minutes, and whether the client can see the presence of the topic
   */
  subscription(user, topic, options = {}) {
    checkRights(options, NAMES.topicRights);
    const { ttlMs = 300_000, presence = false } = options;
    if (typeof presence !== 'boolean') throw new TypeError('presence: true or false');
    // Without this claim, the token would open a connection.
    if (typeof topic !== 'string' || topic === '') throw new TypeError('topic: missing or empty');

    return this.#sign(user, ttlMs, { topic, presence: presence || undefined });
  }

  /**
   * @param {UserId} user
   * @param {number} ttlMs
   * @param {object} rights
   */
  #sign(user, ttlMs, rights) {
    if (user === '' || user === undefined || user === null) throw new TypeError('user: missing or empty');
    const sub = Number.isSafeInteger(user) ? user : userName(user);
    // JSON writes other numbers as null.
    if (!Number.isFinite(ttlMs)) throw new TypeError('ttlMs: not a finite number');
    if (ttlMs > TTL_MS_MAX) throw new TypeError('ttlMs: gateways accept at most 400 days; choose a shorter lifetime');

    const now = Date.now();
    // Without `iat`, a gateway refuses every token of a user who was once logged out.
    const times = { iat: now / 1000, exp: Math.ceil((now + ttlMs) / 1000) };
    const signed = `${this.#header}.${encode({ sub, ...times, ...this.#claims, ...rights })}`;

    const signature =
      this.#key.type === 'secret'
        ? createHmac('sha256', this.#key).update(signed).digest()
        : sign(this.#hash, Buffer.from(signed), { key: this.#key, dsaEncoding: 'ieee-p1363' });
    return `${signed}.${signature.toString('base64url')}`;
  }
}

/**
 * Pattern that matches exactly this name. Use it for every name that goes into a pattern.
 * @param {UserId} name
 */
export function escapePattern(name) {
  const text = userName(name);
  if (text.includes('{user}')) throw new TypeError('no pattern matches the text {user} itself');
  return text.replace(/[\\*]/g, '\\$&');
}

/**
 * @param {unknown} rights
 * @param {import('./spelling.js').Names} names
 */
function checkRights(rights, names) {
  if (typeof rights === 'number') throw new TypeError('options: a lifetime is written as { ttlMs }');
  checkNames(rights, names);
}

/**
 * @param {SignerSettings['secret']} secret
 * @param {SignerSettings['privateKey']} privateKey
 */
function keyOf(secret, privateKey) {
  if (privateKey && !secret) return privateKey instanceof KeyObject ? privateKey : createPrivateKey(privateKey);
  if (privateKey || !secret) throw new TypeError('secret, privateKey: exactly one of them is needed');
  const [first] = secretsIn('secret', secret, SECRET_BYTES_MIN);
  return createSecretKey(Buffer.from(first));
}

/** @param {object} part */
function encode(part) {
  return Buffer.from(JSON.stringify(part)).toString('base64url');
}
