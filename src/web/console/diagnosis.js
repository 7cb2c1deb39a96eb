/**
 * Facts that explain why a user gets no pushes, as `switchboard whereis` collects them.
 *
 * @import { Ban, EndedServer, Gateway, Server, ServerFinding, ServerList } from './bodies.js'
 * @import { User, UserHistory, UserTopics } from './bodies.js'
 *
 * @typedef {object} GatewayOnPath
 * @property {string} name
 * @property {boolean} isCarrier
 * @property {'serving' | 'draining' | 'silent' | 'gone' | 'unknown'} state
 *
 * @typedef {object} Diagnosis
 * @property {UserHistory | null} history `null` if it can't be read
 * @property {UserTopics | null} topics `null` if they can't be read
 * @property {GatewayOnPath[]} gateways those through which pushes reach the user
 * @property {Server[]} servers those with a connection of the user
 * @property {EndedServer | null} endedServer server of the last connection, if its session is over
 * @property {ServerFinding[]} findings problems of servers that may concern the user
 * @property {string[]} unknown facts that can't be read, each with the reason
 *
 * @typedef {<T>(fact: string, route: string) => Promise<T | null>} Read
 */
import { cached, path } from './api.js';
import { listed } from './format.js';
import { silence } from './health.js';
import { concerns } from './servers.js';

/** Kinds of findings about servers that may have clients, but have no session. */
const LOCKOUTS = ['refused', 'key_revoked', 'no_carrier'];

/**
 * Reads all facts that the key allows.
 *
 * @param {User} user
 * @param {AbortSignal} signal
 * @returns {Promise<Diagnosis>}
 */
export async function diagnose(user, signal) {
  /** @type {string[]} */
  const unknown = [];
  /** @type {Read} */
  const read = async (fact, route) => {
    try {
      return (await cached(route, signal)).body;
    } catch (error) {
      unknown.push(`${fact}: ${error instanceof Error ? error.message : error}`);
      return null;
    }
  };

  const history = await historyOf(user, read);
  const { gaps, ...facts } = user.online ? await ofOnline(user, read) : await ofOffline(user, history, read);
  const none = { gateways: [], servers: [], endedServer: null };
  return { history, ...none, ...facts, unknown: [...unknown.toSorted(), ...gaps] };
}

/**
 * Whether a finding is about servers whose clients count as offline.
 *
 * @param {ServerFinding} finding
 */
export function isLockout({ level, kind }) {
  return level === 'bad' && LOCKOUTS.includes(kind);
}

/**
 * History of a user. A directory node of an earlier release has the ban only in its list.
 *
 * @param {User} user
 * @param {Read} read
 */
async function historyOf({ user, online }, read) {
  /** @type {UserHistory | null} */
  const history = await read('history', path`v1/users/${user}/history`);
  if (history === null || history.ban !== undefined || online) {
    return history;
  }

  /** @type {{ bans: Ban[] } | null} */
  const list = await read('ban', `v1/bans?${new URLSearchParams({ user })}`);
  return { ...history, ban: list?.bans.find((ban) => ban.user === user) ?? null };
}

/**
 * @param {User} user
 * @param {Read} read
 */
async function ofOnline({ user, connections }, read) {
  /** @type {[UserTopics | null, { gateways: Gateway[] } | null]} */
  const [topics, sessions] = await Promise.all([
    read('topics', path`v1/users/${user}/topics`),
    read('gateways and servers', 'v1/gateways'),
  ]);
  const paths = sessions ? connections.map(({ gateway }) => gatewayOnPath(gateway, sessions.gateways)) : [];
  const gateways = [...new Map(paths.map((one) => [JSON.stringify(one), one])).values()];

  // This read asks every carrier, which a client of a gateway does not need.
  /** @type {ServerList | null} */
  const list = gateways.some(({ isCarrier }) => isCarrier) ? await read('servers', 'v1/servers') : null;
  const epochs = new Set(connections.map(({ epoch }) => epoch));
  const servers = list?.servers.filter(({ epoch }) => epochs.has(epoch)) ?? [];
  const findings = list?.findings.filter((finding) => servers.some((server) => concerns(finding, server))) ?? [];

  const gaps = topics?.unknown.length ? [`topics: no answer from ${listed(topics.unknown)}`] : [];
  return { topics, gateways, servers, findings, gaps };
}

/**
 * @param {User} user
 * @param {UserHistory | null} history
 * @param {Read} read
 */
async function ofOffline({ user }, history, read) {
  /** @type {UserTopics | null} */
  const topics = await read('topics', path`v1/users/${user}/topics`);

  const epoch = history?.last_end?.epoch;
  /** @type {ServerList | null} */
  const list = await read('servers', epoch === undefined ? 'v1/servers' : `v1/servers?epoch=${epoch}`);
  const endedServer = list?.ended.find((end) => end.epoch === epoch) ?? null;
  const findings = list?.findings.filter((finding) => mayKeepOffline(finding, endedServer)) ?? [];

  const gaps = [];
  if (history && history.logout === undefined) {
    gaps.push('logout and last end: an earlier release has answered');
  }
  if (list?.applications.length && list.unknown.length > 0) {
    gaps.push(`servers: no report from ${listed(list.unknown)}`);
  }
  return { topics, endedServer, findings, gaps };
}

/**
 * @param {ServerFinding} finding
 * @param {EndedServer | null} end server of the user's last connection
 */
function mayKeepOffline(finding, end) {
  if (end === null) {
    return isLockout(finding);
  }

  // The refusal of an unknown key has no app.
  const mayShareApp = finding.app === null || finding.app === end.app;
  return (isLockout(finding) && mayShareApp) || concerns(finding, end);
}

/**
 * @param {string} holder name of the gateway or server with a connection
 * @param {Gateway[]} sessions
 * @returns {GatewayOnPath}
 */
function gatewayOnPath(holder, sessions) {
  const carrier = sessions.find(({ id }) => id === holder)?.carrier;
  const name = carrier ?? holder;
  return { name, isCarrier: carrier !== undefined, state: stateOf(sessions.find(({ id }) => id === name)) };
}

/** @param {Gateway | undefined} gateway */
function stateOf(gateway) {
  if (!gateway) {
    return 'gone';
  }
  if (gateway.lease_remaining_ms === null) {
    return 'unknown';
  }
  if (silence(gateway) !== null) {
    return 'silent';
  }
  return gateway.draining ? 'draining' : 'serving';
}
