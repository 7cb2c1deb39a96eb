/** Rules that name the topics and users whose messages are stored. */
import { userNames } from './users.js';

/**
 * Patterns of a rule, at least one in all, and its limits for each topic or user.
 * @typedef {object} MessageRuleOptions
 * @property {readonly string[]} [topics] patterns of topics
 * @property {readonly import('./users.js').UserId[]} [users] patterns of users
 * @property {number} [count] maximum number of messages; default 1,000
 * @property {number} [ageMs] maximum age of a message, rounded up to seconds; default 1 day
 * @property {number} [bytes] maximum size of the messages; default 1 MiB
 * @property {number} [unconfirmedAfterMs] delay of `inbox.unconfirmed`, rounded up to seconds and
 *   below `ageMs`; default 0, which turns the event off
 */

/**
 * @typedef {object} MessageRule
 * @property {string} name
 * @property {string[]} topics
 * @property {string[]} users
 * @property {number} count
 * @property {number} ageMs
 * @property {number} bytes
 * @property {number} [unconfirmedAfterMs] absent if the rule causes no `inbox.unconfirmed`
 */

/** @param {MessageRuleOptions} rule */
export function ruleBody({ topics, users, count, ageMs, bytes, unconfirmedAfterMs }) {
  // JSON writes other numbers as null, which names no limit.
  for (const [name, limit] of Object.entries({ count, ageMs, bytes, unconfirmedAfterMs })) {
    if (limit !== undefined && !Number.isFinite(limit)) throw new TypeError(`${name}: not a finite number`);
  }

  return {
    topics,
    users: users && userNames(users),
    count,
    age_s: ageMs && Math.ceil(ageMs / 1000),
    bytes,
    unconfirmed_after_s: unconfirmedAfterMs && Math.ceil(unconfirmedAfterMs / 1000),
  };
}

/**
 * @param {any} body
 * @returns {MessageRule}
 */
export function ruleOf({ name, topics, users, count, age_s: ageS, bytes, unconfirmed_after_s: delayS }) {
  const rule = { name, topics, users, count, ageMs: ageS * 1000, bytes };
  return delayS ? { ...rule, unconfirmedAfterMs: delayS * 1000 } : rule;
}
