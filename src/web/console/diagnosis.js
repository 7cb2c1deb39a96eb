/**
 * Diagnosis of the cluster. The server makes it, so `switchboard status` shows the same one.
 *
 * @import { Diagnosis, Process } from './bodies.js'
 * @import { Finding as ClusterFinding } from './bodies.js'
 * @import { Finding } from './health.js'
 */
import { reachesCluster } from './access.js';
import { get, withoutErrno } from './api.js';
import { plain } from './dom.js';
import { REFRESH_MS, repeat } from './live.js';

/** Longest wait for a diagnosis. A read that hangs must not keep an old verdict on the screen. */
const READ_WITHIN_MS = 20_000;

/** Pages with more about the findings of a subject. */
const PAGES = { nodes: 'nodes', store: 'nodes', gateways: 'gateways', servers: 'servers', webhooks: 'webhooks' };

/**
 * Reports the diagnosis, or the reason why there is none, until the page is left. A key of an app
 * may not read it, and gets no report.
 *
 * @param {AbortSignal} signal
 * @param {(diagnosis: Diagnosis | Error) => void} report
 */
export function followDiagnosis(signal, report) {
  if (!reachesCluster()) {
    return;
  }

  void repeat(REFRESH_MS, signal, async () => {
    const limit = AbortSignal.timeout(READ_WITHIN_MS);
    const diagnosis = await get('v1/diagnosis', AbortSignal.any([signal, limit])).catch((error) =>
      limit.aborted ? new Error('The diagnosis did not come in time.') : error,
    );
    if (!signal.aborted) {
      report(diagnosis);
    }
  });
}

/**
 * Cards for those findings of a diagnosis that a page is about.
 *
 * @param {Diagnosis | Error} diagnosis
 * @param {(finding: ClusterFinding) => boolean} isWanted
 * @returns {Finding[]}
 */
export function findingsOf(diagnosis, isWanted) {
  return diagnosis instanceof Error ? [] : diagnosis.findings.filter(isWanted).map(asCard);
}

/**
 * Nodes and gateways with their versions, as far as they are known.
 *
 * @param {Diagnosis | Error} diagnosis
 * @returns {Process[]}
 */
export function processesOf(diagnosis) {
  return diagnosis instanceof Error ? [] : diagnosis.processes;
}

/**
 * Parameters of the page with the servers of one application.
 *
 * @param {string} application
 * @param {string | null} app
 * @returns {Record<string, string>}
 */
export function applicationQuery(application, app) {
  return app === null ? { application } : { application, app };
}

/**
 * @param {Omit<ClusterFinding, 'effect'>} finding
 * @returns {Finding}
 */
export function asCard({ kind, level, subject, name, group, app, title, text, remedy }) {
  const page = /** @type {Record<string, string>} */ (PAGES)[subject];
  return {
    kind,
    level,
    title: plain(title),
    text: plain(withoutErrno(text)),
    ...(remedy !== '' && { remedy: plain(remedy) }),
    ...(page !== undefined && { path: name === null ? [page] : [page, name] }),
    ...(group !== null && { query: applicationQuery(group, app) }),
  };
}
