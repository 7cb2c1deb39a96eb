/**
 * States of nodes and gateways in a word, for the rows of tables.
 *
 * @typedef {import('./bodies.js').Cluster} Cluster
 * @typedef {import('./rows.js').Gateway} Gateway
 * @typedef {import('./rows.js').Member} Member
 * @typedef {import('./bodies.js').Process} Process
 *
 * @typedef {'bad' | 'warn' | 'good'} Level
 * @typedef {{ level: Level, text: string }} State
 *
 * @typedef {object} Finding card for a finding of the server
 * @property {Level} level
 * @property {string} title
 * @property {string} text effect and cause
 * @property {string} [remedy]
 * @property {string[]} [path] page with more about it
 * @property {Record<string, string>} [query] parameters of that page
 * @property {string} [kind]
 */

/** Part of the lease after which a gateway is late: it renews after a fifth. */
const LATE_SHARE = 0.5;

/** Log entries that a node may lack while it works normally. */
const LAG_MAX = 1000;

/** Order of names in which gw-2 comes before gw-10. */
const BY_NAME = new Intl.Collator('en', { numeric: true });

/**
 * Rows in the order in which they need attention, then by name. Their order does not depend on
 * numbers that change all the time.
 *
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => State} state
 * @param {(row: T) => string} name
 */
export function byAttention(rows, state, name) {
  const rank = (/** @type {T} */ row) => ['bad', 'warn', 'good'].indexOf(state(row).level);
  return rows.toSorted((a, b) => rank(a) - rank(b) || BY_NAME.compare(name(a), name(b)));
}

/**
 * Time since the last renewal of a silent gateway; `null` if the gateway is not late.
 *
 * @param {Pick<Gateway, 'lease_ms' | 'lease_remaining_ms'>} gateway
 */
export function silence({ lease_ms: lease, lease_remaining_ms: left }) {
  return left !== null && lease > 0 && lease - left > LATE_SHARE * lease ? lease - left : null;
}

/**
 * Gateways proper, and the servers of the user's own that hold their sessions on streams.
 *
 * @param {Gateway[]} all
 */
export function byKind(all) {
  return {
    gateways: all.filter(({ carrier }) => carrier === undefined),
    servers: all.filter(({ carrier }) => carrier !== undefined),
  };
}

/**
 * State of a gateway in one word, with its level.
 *
 * @param {Gateway} gateway
 * @returns {State}
 */
export function stateOf(gateway) {
  if (gateway.lostAt !== undefined) {
    return { level: 'bad', text: 'lost' };
  }
  if (silence(gateway) !== null) {
    return { level: 'bad', text: 'silent' };
  }
  if (gateway.failure && gateway.connections > 0) {
    return { level: 'bad', text: 'pushes fail' };
  }
  if (gateway.version === null) {
    return { level: 'bad', text: 'no answer' };
  }
  if (gateway.draining) {
    return { level: 'warn', text: 'draining' };
  }
  if (gateway.takesNoPushes) {
    return { level: 'warn', text: 'takes no pushes' };
  }
  if (gateway.sharing) {
    return { level: 'warn', text: 'shares a URL' };
  }
  if (gateway.lease_remaining_ms === null) {
    return { level: 'warn', text: 'not confirmed' };
  }
  return { level: 'good', text: 'serving' };
}

/**
 * Members with their versions, and with marks on those that load their state, are stalled, or lack a
 * majority.
 *
 * @param {Cluster} cluster
 * @param {Process[]} processes
 * @returns {Member[]}
 */
export function membersOf({ members, loading, quorum }, processes) {
  const stalled = new Set(processes.flatMap(({ report }) => report?.stalls ?? []).map(({ node }) => node));
  const reports = processes.flatMap(({ report }) => report ?? []);
  const voters = members.filter(({ role, state }) => role === 'voter' && state !== 'unknown');
  const isUnconfirmed = reports.length > 0 && reports.every((report) => !report.is_confirmed);

  return members.map((member) => ({
    ...member,
    lacksMajority: voters.length < quorum || isUnconfirmed,
    version: processes.find(({ role, id }) => role === 'directory' && id === String(member.id))?.version,
    isLoading: loading.includes(member.id) && member.state !== 'unknown',
    isStalled: stalled.has(member.id),
  }));
}

/**
 * State of a directory node in words, with its level.
 *
 * @param {Member} member
 * @returns {State}
 */
export function stateOfNode(member) {
  if (member.isStalled) {
    return { level: 'bad', text: 'no progress' };
  }
  if (member.state === 'unknown') {
    return { level: 'bad', text: 'no answer' };
  }
  if (member.short_of_space !== null) {
    return { level: 'warn', text: `${member.state}, disk full` };
  }
  if (member.isLoading) {
    return { level: 'warn', text: `${member.state}, loading` };
  }
  if (member.state === 'candidate' || member.lacksMajority) {
    return { level: 'warn', text: 'looks for a majority' };
  }
  if ((member.lag ?? 0) > LAG_MAX) {
    return { level: 'warn', text: `${member.state}, behind` };
  }
  return { level: 'good', text: member.state };
}
