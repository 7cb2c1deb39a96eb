/** Gateways that were lost, and the users who have not come back since. */
import { change } from './api.js';
import { follow } from './live.js';

/** @typedef {import('./bodies.js').Change} Change */
/** @typedef {import('./bodies.js').User} User */

/**
 * @typedef {object} Loss
 * @property {string} gateway
 * @property {number} revision
 * @property {string} at
 * @property {string} reason
 * @property {boolean} isBack whether the gateway has returned
 * @property {number | null} checked users that were looked up, or `null` before that
 * @property {number} offline those who are offline
 */

/** Ends of a session that nobody planned. */
const UNPLANNED = ['died', 'expired'];

/** Age after which a loss is history. */
const RECENT_MS = 60 * 60 * 1000;

/** Losses that are looked into. */
const MOST = 5;

/** Users of a lost gateway who are looked up for the first screen. */
const SAMPLE = 200;

/** Users in one request. */
const CHUNK = 500;

/** Events of gateways that are remembered. */
const EVENTS = 50;

const TYPES = 'gateway.up,gateway.down,gateway.draining,gateway.undrained';

/**
 * Follows the events of all gateways, from the oldest retained one.
 *
 * @param {AbortSignal} signal
 * @param {(events: Change[], losses: Loss[]) => void} show gets the newest events and losses first
 */
export function followGateways(signal, show) {
  /** @type {Change[]} */
  let events = [];
  /** @type {Loss[]} */
  let losses = [];
  /** @type {Map<Loss, string[]>} */
  const users = new Map();
  /** Whether all retained events were read. Only then it is known which losses are the latest. */
  let isCurrent = false;
  let isChecking = false;

  /** @param {Change} change */
  function onChange({ type, gateway = '', revision, at = '', reason = '', ...rest }) {
    if (type === 'progress') {
      isCurrent = true;
    } else {
      events = [{ type, gateway, revision, at, reason, ...rest }, ...events].slice(0, EVENTS);
    }
    if (type === 'gateway.up') {
      losses.filter((loss) => loss.gateway === gateway).forEach((loss) => (loss.isBack = true));
    } else if (type === 'gateway.down' && UNPLANNED.includes(reason) && Date.now() - Date.parse(at) < RECENT_MS) {
      losses = [{ gateway, revision, at, reason, isBack: false, checked: null, offline: 0 }, ...losses].slice(0, MOST);
    }
    if (isCurrent && losses.some(({ checked }) => checked === null)) {
      void check();
    }
    show(events, losses);
  }

  /** Looks up the users of all losses. */
  async function check() {
    if (isChecking) {
      return;
    }
    isChecking = true;
    try {
      for (const loss of losses) {
        const known = users.get(loss) ?? (await usersOf(loss.gateway, loss.revision, SAMPLE, signal));
        users.set(loss, known);
        loss.offline = (await offline(known)).length;
        loss.checked = known.length;
        show(events, losses);
      }
    } catch {
      // The next look may succeed.
    }
    isChecking = false;
  }

  void follow({ types: TYPES, from_revision: '0' }, signal, { onChange });
  return { check };
}

/**
 * Users who were connected to a gateway when its session ended. The revision of that end also has
 * the end of each connection.
 *
 * @param {string} gateway
 * @param {number} revision
 * @param {number} limit
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
export async function usersOf(gateway, revision, limit, signal) {
  const enough = new AbortController();
  /** @type {Set<string>} */
  const users = new Set();
  const filter = { types: 'connection.closed', from_revision: String(revision - 1) };
  await follow(filter, AbortSignal.any([signal, enough.signal]), {
    onChange(change) {
      if (change.revision > revision || change.type === 'progress' || users.size >= limit) {
        enough.abort();
      } else if (change.gateway === gateway && change.user !== undefined) {
        users.add(change.user);
      }
    },
    onGap: () => enough.abort(),
  });
  return [...users];
}

/**
 * Those of these users who have no connection.
 *
 * @param {string[]} users
 * @returns {Promise<string[]>}
 */
export async function offline(users) {
  /** @type {string[]} */
  const missing = [];
  for (let at = 0; at < users.length; at += CHUNK) {
    const chunk = users.slice(at, at + CHUNK);
    /** @type {{ users: Record<string, User> }} */
    const found = await change('POST', 'v1/users:lookup?consistency=cached', { users: chunk });
    missing.push(...chunk.filter((user) => found.users[user]?.online === false));
  }
  return missing;
}
