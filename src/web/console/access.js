/** Rights of the user, as the API reports them for the key. */
import { get } from './api.js';

/** @typedef {import('./bodies.js').Rights} Access */
/** @typedef {import('./rows.js').Role} Role */

/** @type {Access} */
let access = { keys: 'ignored', key: null };

/** Reads the rights. Returns whether the user has to enter a key. */
export async function load() {
  access = await get('v1/access');
  return access.keys === 'required' && access.key === null;
}

/**
 * Whether the key has a role.
 *
 * @param {Role} role
 */
export function can(role) {
  return access.key === null || access.key.roles.some((has) => has === role || has === 'admin');
}

/** @param {string[]} patterns */
const isAll = (patterns) => patterns.length === 1 && patterns[0] === '*';

/** Whether the key reaches all users and topics. */
export function reachesAll() {
  return access.key === null || access.key.users.length + access.key.topics.length === 0;
}

/** Whether the key may see what all apps share. */
export const reachesCluster = () => access.key?.app === undefined;

/** Use of keys in the process behind this page. */
export const keyPolicy = () => access.keys;

/** The key, or `null` if the cluster needs none. */
export const current = () => access.key;

/** Sentence about the users and topics that the key reaches. */
export function reach() {
  const { name = '', users = [], topics = [] } = access.key ?? {};
  const parts = [
    users.length > 0 && (isAll(users) ? 'all users' : `the users ${users.join(', ')}`),
    topics.length > 0 && (isAll(topics) ? 'all topics' : `the topics ${topics.join(', ')}`),
  ];
  return `The key ${name} reaches only ${parts.filter(Boolean).join(' and ')}.`;
}
