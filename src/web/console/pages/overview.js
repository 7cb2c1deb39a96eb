/** First screen: can everybody be reached, and if not, who and why. */
import { can, reach, reachesAll } from '../access.js';
import { ApiError, cached, get } from '../api.js';
import { curves } from '../curves.js';
import { fact, failure, fill, h, link } from '../dom.js';
import { number } from '../format.js';
import * as health from '../health.js';
import { repeat } from '../live.js';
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
/** @typedef {import('../bodies.js').Webhook} Webhook */
/** @typedef {import('../health.js').Finding} Finding */

const REFRESH_MS = 2000;

/** Time between two looks at what changes slowly. */
const SLOW_MS = 15_000;

/** Gateways on this page, and applications, the worst first. */
const ROWS = 8;

const LOOKING = 'Looking at the cluster …';

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const verdict = h('p', { class: 'verdict', role: 'status' }, LOOKING);
  const findings = h('ul', { class: 'findings' });
  const totals = h('dl', { class: 'totals' }, tiles(null));
  const rates = h('dl', { class: 'totals rates' }, curves(null));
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
  /** @type {import('../bodies.js').MessageStore | Error | null} */
  let store = null;
  /** @type {import('../bodies.js').ServerList | Error | null} */
  let servers = null;
  /** @type {Finding[]} */
  let webhooks = [];
  /** @type {health.Snapshot | null} */
  let last = null;
  /** @type {health.Snapshot | null} */
  let seen = null;
  /** @type {number | undefined} */
  let firstRevision;

  async function refresh() {
    try {
      const [process, cluster] = await Promise.all([readiness(signal), clusterOf(signal)]);
      nodes.show(health.membersOf(cluster));
      const { body, ageMs } = reachesAll() ? await statsOf(signal) : { body: null, ageMs: null };
      if (body) {
        firstRevision ??= body.revision;
        fill(totals, tiles(body));
      }

      const unreported = health.unreported({ cluster, stats: body }, pushes, servers);
      const now = { cluster, stats: body, ageMs, unreported, ...process };
      seen = health.settled(now, last);
      last = now;
      judge();
    } catch (error) {
      if (!signal.aborted) {
        seen = null;
        fill(verdict, mark('bad', 'The state is not known'));
        fill(findings, h('li', { class: 'bad' }, failure(error)));
      }
    }
  }

  function judge() {
    if (last?.stats) {
      gateways.show(gatewayRows(health.gatewaysOf(last), pushes, history.losses).slice(0, ROWS));
      fill(events, history.isCurrent && withoutServers(history.events, last.stats).slice(0, 10).map(eventItem));
    }

    if (seen && last) {
      const found = health.judge(seen, pushes, store, history.isCurrent ? history.losses : [], webhooks, servers);
      const { level, text } = health.verdict(found, reachesAll() ? 'Everybody can be reached' : 'The directory works');

      // A busy node sends progress lines before the end of the retained events.
      const hasHistory = history.isCurrent && (history.revision ?? 0) >= (firstRevision ?? 0);

      // Bad news need no confirmation by the other sources.
      const hasAll = pushes !== null && servers !== null && hasHistory;
      const isSure = level === 'bad' || (store !== null && (!reachesAll() || hasAll));
      // Headline and cards wait until the next snapshots show why a report is missing.
      const isOpen = health.unreported(last, pushes, servers).length > seen.unreported.length;
      if (level === 'bad' || !isOpen) {
        fill(verdict, isSure ? mark(level, text) : LOOKING);
        fill(findings, findingList(found, true));
      }
    }
  }

  void repeat(REFRESH_MS, signal, refresh);
  followStore(signal, (now) => {
    store = now;
    fill(storeLine, storeFacts(now));
    judge();
  });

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
    judge();
  });
  followServers(signal, (now) => {
    const rows = now instanceof Error ? [] : applicationRows(now);
    applications.show(rows.slice(0, ROWS));
    fleet.hidden = rows.length === 0;

    servers = now;
    judge();
  });
  void repeat(REFRESH_MS, signal, async () => {
    pushes = await readPushes(signal);
    fill(rates, curves(pushes instanceof Error ? null : pushes));
    judge();
  });
  void repeat(SLOW_MS, signal, async () => {
    webhooks = can('control') ? health.ofWebhooks(await failing(signal)) : [];
    judge();
  });

  const all = link(['gateways'], 'All gateways');
  const content = [verdict, findings, totals, part('Pushes', rates), fleet, part('Gateways', gateways.element, all)];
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
  const kinds = stats && health.byKind(stats.gateways);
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
 * @returns {Promise<{ body: Stats, ageMs: number | null }>}
 */
function statsOf(signal) {
  return cached('v1/stats?all_apps=true', signal);
}

/**
 * Readiness of the process behind this page.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<{ unready: string | null, warning: string | null }>}
 */
async function readiness(signal) {
  try {
    const { warning } = /** @type {{ warning?: string }} */ (await get('readyz', signal));
    return { unready: null, warning: warning ?? null };
  } catch (error) {
    if (error instanceof ApiError && error.status === 503) {
      return { unready: error.message, warning: null };
    }
    throw error;
  }
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Webhook[]>}
 */
async function failing(signal) {
  try {
    const { body } = /** @type {{ body: { webhooks: Webhook[] } }} */ (await cached('v1/webhooks', signal));
    return body.webhooks;
  } catch {
    // The next look may succeed. Without a majority this is the least problem.
    return [];
  }
}
