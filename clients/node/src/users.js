/** IDs of users, which are texts in the cluster. */
import { inspect } from 'node:util';

/**
 * ID of a user. An integer names the same user as its decimal text.
 * @typedef {string | number | bigint} UserId
 */

/**
 * Key of a user in a map of results: an integer as the caller wrote it, and otherwise a text.
 * @template U
 * @typedef {U extends number ? number : U extends bigint ? bigint : string} UserKey
 */

/**
 * Text of an ID. An object with a text of its own, such as an ObjectId, stands for that text. Any
 * other value would silently name a user who does not exist, so it is a `TypeError`.
 * @param {unknown} user
 * @returns {string}
 */
export function userName(user) {
  if (typeof user === 'string') return user;
  if (typeof user === 'bigint' || Number.isSafeInteger(user)) return `${user}`;

  const text = typeof user === 'object' && user !== null ? ownText(user) : undefined;
  if (text !== undefined) return text;

  const shown = inspect(user, { depth: 0, breakLength: Infinity, maxArrayLength: 4, maxStringLength: 32 });
  throw new TypeError(`user: expected a string or an integer, not ${shown.slice(0, 100)}`);
}

/**
 * Like `userName`, for an option.
 * @param {unknown} user
 */
export function optionalUserName(user) {
  return user === undefined || user === null ? undefined : userName(user);
}

/**
 * Texts of a list of IDs, or of patterns among which there are IDs.
 * @param {readonly unknown[]} users
 */
export function userNames(users) {
  if (!Array.isArray(users)) throw new TypeError('users: an array is needed');
  return users.map(userName);
}

/**
 * Map from each user of a list to a result.
 * @template {UserId} U
 * @template T
 * @param {readonly U[]} users
 * @param {(name: string) => T} resultOf
 * @returns {Map<UserKey<U>, T>}
 */
export function byUser(users, resultOf) {
  return new Map(users.map((user) => [/** @type {any} */ (user), resultOf(userName(user))]));
}

/** @param {{ toString?: () => unknown, toJSON?: () => unknown }} value */
function ownText(value) {
  if (Array.isArray(value) || value instanceof Date) return undefined;
  const texts = [value.toString?.(), value.toJSON?.()];
  return /** @type {string | undefined} */ (texts.find((one) => typeof one === 'string' && !/^\[object /.test(one)));
}
