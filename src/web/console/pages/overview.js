/** First screen: can everybody be reached, and if not, who and why. */
import { reach, reachesAll } from '../access.js';
import { cached, get } from '../api.js';
import { curves, missingCounts } from '../curves.js';
import { asCard, followDiagnosis } from '../diagnosis.js';
import { fact, failure, fill, h, link } from '../dom.js';
import { number } from '../format.js';
import { byKind, membersOf } from '../health.js';
import { REFRESH_MS, repeat } from '../live.js';
import { followGateways, withoutServers } from '../losses.js';
import { findingList, mark } from '../marks.js';
import { readPushes } from '../pushes.js';
import { followServers } from '../servers.js';
import { followStore, storeFacts } from '../store.js';
import { eventItem, gatewayRows, gatewayTable } from './gateways.js';
import { nodeTable } from './nodes.js';
import { applicationRows, applicationTable } from './servers.js';

/** @typedef {import('../bodies.js').Cluster} Cluster */
/** @typedef {import('../bodies.js').Stats} Stats */

/** Gateways on this page, and applications, the worst first. */
const ROWS = 8;

const LOOKING = 'Looking at the cluster …';

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const verdict = h('p', { class: 'verdict', role: 'status' }, LOOKING);
  const findings = h('ul', { class: 'findings' });
  const totals = h('dl', { class: 'totals' }, tiles(null));
  const rates = h('dl', { class: 'totals rates' }, curves(null));
  const lacking = h('p', { class: 'facts' });
  const nodes = nodeTable();
  const storeLine = h('p', { class: 'facts' }, 'Loading …');
  const gateways = gatewayTable();
  const applications = applicationTable();
  const fleet = part('Your servers', applications.element, link(['servers'], 'All servers'));
  fleet.hidden = true;
  const events = h('ol', { class: 'events' });

  /** @type {import('../losses.js').GatewayHistory} */
  let history = { events: [], losses: [], isCurrent: false };
  /** @type {import('../bodies.js').PushStats | Error | null} */
  let pushes = null;
  /** @type {Cluster | null} */
  let cluster = null;
  /** @type {Stats | null} */
  let stats = null;
  /** @type {import('../bodies.js').Process[]} */
  let processes = [];
  let hasMajority = true;

  function showTables() {
    fill(lacking, pushes instanceof Error ? failure(pushes) : pushes && missingCounts(pushes, history.losses));
    if (cluster) {
      nodes.show(membersOf(cluster, processes));
    }
    if (stats) {
      // Without a majority no gateway can renew its lease, so the leases say nothing about gateways.
      const live = hasMajority ? stats.gateways : stats.gateways.map((one) => ({ ...one, lease_remaining_ms: null }));
      gateways.show(gatewayRows(live, pushes, history.losses, processes).slice(0, ROWS));
      fill(events, history.isCurrent && withoutServers(history.events, stats).slice(0, 10).map(eventItem));
      fill(totals, tiles(stats));
    }
  }

  followDiagnosis(signal, (diagnosis) => {
    if (diagnosis instanceof Error) {
      fill(verdict, mark('bad', 'The state is not known'));
      fill(findings, h('li', { class: 'bad' }, failure(diagnosis)));
      return;
    }

    fill(verdict, mark(diagnosis.level ?? 'good', diagnosis.headline));
    fill(findings, findingList(diagnosis.findings.map(asCard), true));
    processes = diagnosis.processes;
    hasMajority = diagnosis.findings.every(({ kind }) => kind !== 'no_majority');
    showTables();
  });
  void repeat(REFRESH_MS, signal, async () => {
    // After a failure the tables stay, and the verdict names the cause.
    cluster = await clusterOf(signal).catch(() => cluster);
    stats = reachesAll() ? await statsOf(signal).catch(() => stats) : null;
    showTables();
  });
  followStore(signal, (store) => fill(storeLine, storeFacts(store)));

  const directory = [part('Directory nodes', nodes.element), part('Message store', storeLine)];
  if (!reachesAll()) {
    const why = h(
      'p',
      { class: 'notice' },
      `${reach()} So this page shows the directory nodes, but no totals, pushes, gateways and servers.`,
    );
    return { title: 'Overview', content: [verdict, findings, why, ...directory] };
  }

  followGateways(signal, (now) => {
    history = now;
    showTables();
  });
  followServers(signal, (now) => {
    const rows = now instanceof Error ? [] : applicationRows(now);
    applications.show(rows.slice(0, ROWS));
    fleet.hidden = rows.length === 0;
  });
  void repeat(REFRESH_MS, signal, async () => {
    pushes = await readPushes(signal);
    fill(rates, curves(pushes instanceof Error ? null : pushes));
    showTables();
  });

  const all = link(['gateways'], 'All gateways');
  const sent = part('Pushes', rates, lacking);
  const content = [verdict, findings, totals, sent, fleet, part('Gateways', gateways.element, all)];
  return { title: 'Overview', content: [...content, ...directory, part('Latest events of gateways', events)] };
}

/**
 * @param {string} title
 * @param {...Node} content
 */
function part(title, ...content) {
  return h('section', {}, h('h2', {}, title), ...content);
}

/** @param {Stats | null} stats */
function tiles(stats) {
  const kinds = stats && byKind(stats.gateways);
  /** @type {[string, number | null | undefined][]} */
  const values = [
    ['Users online', stats?.users],
    ['Connections', stats?.connections],
    ['Gateways', kinds?.gateways.length],
    ['Topics', stats?.topics],
  ];
  if (kinds?.servers.length) {
    values.splice(-1, 0, ['Your servers', kinds.servers.length]);
  }
  return values.map(([title, value]) => fact(title, number(value)));
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Cluster>}
 */
function clusterOf(signal) {
  return get('v1/cluster', signal);
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Stats>}
 */
async function statsOf(signal) {
  return (await cached('v1/stats?all_apps=true', signal)).body;
}
