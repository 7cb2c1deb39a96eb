/**
 * Servers on session streams: their list, their states, and the findings of the cluster about them.
 *
 * @import { Server, ServerFinding, ServerList } from './bodies.js'
 * @import { ServerApplication as Application, ServerEndCause as EndCause } from './bodies.js'
 * @import { Finding, State } from './health.js'
 */
import { reachesCluster } from './access.js';
import { cached } from './api.js';
import { asCard } from './diagnosis.js';
import { plain } from './dom.js';
import { count, listed, number, sentence } from './format.js';
import { REFRESH_MS, repeat } from './live.js';

/** Longest wait for the list. A read that hangs must not keep an old verdict on the screen. */
const READ_WITHIN_MS = 15_000;

/** @type {Record<EndCause, State>} */
export const ENDS = {
  key_revoked: { level: 'bad', text: 'key revoked' },
  crashed: { level: 'bad', text: 'crashed' },
  cut_off: { level: 'bad', text: 'cut off' },
  closed: { level: 'good', text: 'closed in order' },
};

/**
 * Cause of the end of a session or a connection.
 *
 * @param {string} cause
 */
export function causeInWords(cause) {
  return cause === 'closed' ? ENDS.closed.text : plain(cause.replaceAll('_', ' '));
}

/**
 * Servers of all apps that the key may see, or the reason why they can't be read.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<ServerList | Error>}
 */
export function readServers(signal) {
  const path = reachesCluster() ? 'v1/servers?all_apps=true' : 'v1/servers';
  const limit = AbortSignal.timeout(READ_WITHIN_MS);
  return cached(path, AbortSignal.any([signal, limit])).then(
    ({ body }) => body,
    (error) => (limit.aborted ? new Error('The list of servers did not come in time.') : error),
  );
}

/**
 * Reports the servers until the page is left.
 *
 * @param {AbortSignal} signal
 * @param {(list: ServerList | Error) => void} report
 */
export function followServers(signal, report) {
  void repeat(REFRESH_MS, signal, async () => {
    const list = await readServers(signal);
    if (!signal.aborted) {
      report(list);
    }
  });
}

/**
 * Whether a finding is about the application of a server, or about all.
 *
 * @param {ServerFinding} finding
 * @param {Pick<Server, 'group' | 'app'>} server
 */
export function concerns({ group, app }, server) {
  return group === null || (group === server.group && app === server.app);
}

/**
 * State of a server in one word, with its level.
 *
 * @param {Server} server
 * @returns {State}
 */
export function stateOfServer({ state, draining }) {
  if (state !== 'serving') {
    return { level: state === 'unknown' ? 'warn' : 'bad', text: state };
  }
  return draining ? { level: 'warn', text: 'draining' } : { level: 'good', text: 'serving' };
}

/**
 * State of an application: that of its worst finding, or else that of its servers.
 *
 * @param {Application} application
 * @param {ServerFinding[]} findings the worst first
 * @returns {State}
 */
export function stateOfApplication({ name, app, servers, unwell }, findings) {
  const worst = findings.find((finding) => finding.group === name && finding.app === app);
  if (worst) {
    return { level: worst.level, text: worst.kind.replaceAll('_', ' ') };
  }
  if (unwell > 0) {
    return { level: 'warn', text: `${number(unwell)} in doubt` };
  }
  return servers > 0 ? { level: 'good', text: 'serving' } : { level: 'warn', text: 'no server' };
}

/**
 * Some servers in words: `4 servers of chat with 40 connections`.
 *
 * @param {Server[]} servers
 */
export function serversInWords(servers) {
  const applications = new Set(servers.flatMap(({ application }) => application ?? []));
  const areAllNamed = servers.length > 0 && servers.every(({ application }) => application !== null);
  const of = areAllNamed ? ` of ${listed([...applications].map(plain))}` : '';
  const connections = servers.reduce((sum, server) => sum + server.connections, 0);
  return `${count(servers.length, 'server')}${of} with ${count(connections, 'connection')}`;
}

/**
 * Findings about servers. The cluster judges them, so the command line shows the same ones.
 *
 * @param {ServerList | Error} list
 * @returns {Finding[]}
 */
export function ofServers(list) {
  if (list instanceof Error) {
    return [{ level: 'warn', title: 'The state of servers is not known', text: sentence(list.message) }];
  }
  return list.findings.map(asFinding);
}

/** @param {ServerFinding} finding */
export function asFinding(finding) {
  return asCard({ ...finding, subject: 'servers', name: null });
}
