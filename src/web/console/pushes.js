/**
 * Findings from the results of pushes in the whole cluster.
 *
 * @typedef {import('./bodies.js').FailingGateway} FailingGateway
 * @typedef {import('./bodies.js').Gateway} Gateway
 * @typedef {import('./bodies.js').PushCounts} PushCounts
 * @typedef {import('./bodies.js').PushStats} PushStats
 * @typedef {import('./health.js').Finding} Finding
 */
import { get } from './api.js';
import { plain } from './dom.js';
import { count, duration, listed, number, sentence } from './format.js';
import { STORED_PUSHES_FAIL } from './store.js';

/** Headlines for pushes that fail, that may fail, and whose results are not known. */
export const UNREACHED = 'Some users can’t be reached';
export const MAY_BE_UNREACHED = 'Some users may be out of reach';
export const UNCONFIRMED = 'Delivery can’t be confirmed';

/** Age up to which a failure describes the present. */
const NOW_MS = 60_000;

/** The same for an outage of the directory or the store, which has no later success that ends it. */
const OUTAGE_MS = 15_000;

/** Missed pushes in a minute that single clients can cause by leaving. */
const MISSED_USUALLY = 10;

/** Most gateways that get a finding each. */
const NAMED_MAX = 3;

/** @type {Record<string, (kind: string) => string>} */
const CAUSES = {
  unreachable: (kind) => `could not reach the ${kind}`,
  timeout: () => 'got no valid answer in time',
  fenced: (kind) => `was refused, because the ${kind} has not renewed its lease`,
};

/**
 * Results of recent pushes, or the reason why they can't be read.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<PushStats | Error>}
 */
export function readPushes(signal) {
  return get('v1/cluster/pushes', signal).catch((error) => error);
}

/**
 * Number of pushes with one of these results.
 *
 * @param {PushStats} stats
 * @param {(keyof PushCounts)[]} results
 * @param {number} [ms] only the latest pushes
 */
export function total({ intervals, interval_ms: length }, results, ms = Infinity) {
  const latest = intervals.slice(-Math.ceil(ms / length));
  return latest.flatMap((counts) => results.map((result) => counts[result])).reduce((sum, one) => sum + one, 0);
}

/**
 * Gateways with their state of delivery.
 *
 * @param {Gateway[]} gateways
 * @param {PushStats | Error | null} stats
 * @returns {Gateway[]}
 */
export function withDelivery(gateways, stats) {
  if (stats === null || stats instanceof Error) {
    return gateways;
  }

  const failing = new Map(stats.failing.map((failure) => [failure.gateway, failure]));
  const closed = new Set(stats.without_deliver_url);
  const shared = new Set(stats.shared_deliver_url);
  return gateways.map((one) => ({
    ...one,
    failure: failing.get(one.id),
    takesNoPushes: closed.has(one.id) && one.carrier === undefined,
    sharing: shared.has(one.id) ? stats.shared_deliver_url : undefined,
  }));
}

/**
 * Findings about gateways and servers whose users get no pushes.
 *
 * @param {Gateway[]} gateways with their state of delivery
 * @returns {Finding[]}
 */
export function ofDelivery(gateways) {
  const occupied = gateways.filter(({ connections }) => connections > 0);
  const servers = ofFailingServers(occupied.filter(({ carrier }) => carrier !== undefined));
  const failing = occupied
    .filter(({ carrier }) => carrier === undefined)
    .flatMap((gateway) => (gateway.failure && !gateway.takesNoPushes ? [ofFailure(gateway, gateway.failure)] : []))
    .sort((one, other) => Number(other.level === 'bad') - Number(one.level === 'bad'));

  const [next] = failing.slice(NAMED_MAX);
  const title = `Pushes fail at ${count(failing.length - NAMED_MAX, 'more gateway')}`;
  const rest = next && { level: next.level, title, text: 'The list of gateways has all of them.', path: ['gateways'] };

  const closed = occupied.filter(({ takesNoPushes }) => takesNoPushes);
  return [...failing.slice(0, NAMED_MAX), ...(rest ? [rest] : []), ...servers, ...ofClosed(closed), ...ofShared(gateways)];
}

/**
 * One finding for all servers whose pushes fail, because a broken path to a carrier hits many.
 *
 * @param {Gateway[]} servers with their state of delivery
 * @returns {Finding[]}
 */
function ofFailingServers(servers) {
  const [latest, ...others] = servers
    .flatMap((server) => (server.failure ? { server, failure: server.failure } : []))
    .sort((one, other) => one.failure.age_ms - other.failure.age_ms);
  if (!latest) {
    return [];
  }

  const finding = ofFailure(latest.server, latest.failure);
  const more = others.length === 0 ? '' : `, and those to ${count(others.length, 'more server')}`;
  return [{ ...finding, title: finding.title + more }];
}

/**
 * @param {Gateway} gateway
 * @param {FailingGateway} failure
 * @returns {Finding}
 */
function ofFailure({ id, connections, carrier }, { pushes, status, age_ms: age, process }) {
  const isNow = age < NOW_MS;
  const from = plain(process);
  const kind = carrier === undefined ? 'gateway' : 'server';
  const way = carrier === undefined ? 'its peer address or its deliver_url' : `its carrier ${plain(carrier)}`;
  const isFromCarrier = carrier !== undefined && process === `gateway ${carrier}`;
  const check = isFromCarrier ? `it reaches ${way}` : `${from} reaches ${way}`;

  return {
    level: isNow ? 'bad' : 'warn',
    effect: isNow ? UNREACHED : MAY_BE_UNREACHED,
    title: `Pushes to ${kind} ${plain(id)} ${isNow ? 'fail' : 'failed'}`,
    text:
      `${count(pushes, 'push', 'pushes')} in a row failed. The latest, ${duration(age)} ago from ${from}, ` +
      `${CAUSES[status]?.(kind) ?? status}. The ${kind} has ${count(connections, 'connection')}.`,
    remedy: `Look at the ${kind}, and check that ${check}.`,
    path: [`${kind}s`, id],
  };
}

/**
 * @param {Gateway[]} gateways those without a `deliver_url`
 * @returns {Finding[]}
 */
function ofClosed(gateways) {
  const [first] = gateways;
  if (!first) {
    return [];
  }

  const connections = gateways.reduce((sum, gateway) => sum + gateway.connections, 0);
  const failures = gateways.flatMap(({ failure }) => failure ?? []);
  const failed = failures.reduce((sum, { pushes }) => sum + pushes, 0);
  const isNow = failures.some(({ age_ms: age }) => age < NOW_MS);
  const names = listed(gateways.map(({ id }) => plain(id)));
  const isOne = gateways.length === 1;

  return [
    {
      level: isNow ? 'bad' : 'warn',
      effect: isNow ? UNREACHED : 'Some users can’t get pushes',
      title: `${count(connections, 'connection')} can’t get pushes`,
      text:
        `${isOne ? `Gateway ${names} has` : `The gateways ${names} have`} no deliver_url. ` +
        (failed > 0
          ? `${count(failed, 'push', 'pushes')} failed there.`
          : 'Lookups work, and no push has gone there lately.'),
      remedy: 'If services push to these users, open the sessions with a deliver_url or on a stream.',
      path: isOne ? ['gateways', first.id] : ['gateways'],
    },
  ];
}

/**
 * Finding about gateways with the same `deliver_url`, such as workers behind one port.
 *
 * @param {Gateway[]} gateways with their state of delivery
 * @returns {Finding[]}
 */
function ofShared(gateways) {
  const affected = gateways.filter(({ sharing }) => sharing);
  const names = affected[0]?.sharing;
  if (!names) {
    return [];
  }
  return [
    {
      level: 'warn',
      ...(affected.some(({ connections }) => connections > 0) && { effect: 'Some users can’t get pushes' }),
      title: `${count(names.length, 'gateway')} share a deliver_url`,
      text:
        `Each of ${listed(names.map(plain))} has the deliver_url of another gateway. ` +
        'All pushes to such a URL reach one process, and the users of the others get none.',
      remedy: 'Give each process a URL of its own, or leave the URL out of its Registry, which then uses a stream.',
      path: ['gateways'],
    },
  ];
}

/**
 * Findings about pushes that lacked the directory or the message store.
 *
 * @param {PushStats} stats
 * @param {boolean} isStoreNamed whether another finding says that the store refuses messages
 * @returns {Finding[]}
 */
export function ofOutages(stats, isStoreNamed) {
  const recent = stats.outages.filter(({ age_ms: age }) => age < OUTAGE_MS);
  const at = (/** @type {string} */ cause) => recent.filter((outage) => outage.cause === cause);
  const directory = at('directory');
  const store = at('message_store');
  const names = (/** @type {typeof recent} */ outages) => listed(outages.map(({ process }) => plain(process)));

  const effect = 'Some pushes fail';
  /** @type {(Finding | false)[]} */
  const findings = [
    directory.length > 0 && {
      level: 'bad',
      effect,
      title: 'Pushes find no answer in the directory',
      text: `The receivers of pushes could not be confirmed at ${names(directory)}.`,
      remedy: 'Check that every gateway and directory node reaches the leader; /readyz of each says why not.',
    },
    store.length > 0 &&
      !isStoreNamed && {
        level: 'bad',
        effect: STORED_PUSHES_FAIL,
        title: `The message store did not take pushes at ${names(store)}`,
        text: sentence(store[0]?.message ?? ''),
        remedy: 'If this goes on, run “switchboard messages store” with --api of that process.',
      },
    recent.length === 0 &&
      !isStoreNamed &&
      total(stats, ['unavailable'], OUTAGE_MS) > 0 && {
        level: 'bad',
        effect,
        title: 'Pushes find no answer in the directory or the message store',
        text: 'The process that took them did not say which. It may run an earlier release.',
        remedy: 'Look at /readyz and at the log of every gateway and directory node.',
      },
  ];
  return findings.filter((finding) => finding !== false);
}

/**
 * Findings from the numbers of pushes.
 *
 * @param {PushStats} stats
 * @param {boolean} isOutageNamed whether another finding explains the pushes that got 503
 * @param {boolean} isServerNamed whether a finding about servers explains the pushes that failed
 * @returns {Finding[]}
 */
export function ofCounts(stats, isOutageNamed, isServerNamed) {
  const inMinute = (/** @type {(keyof PushCounts)[]} */ ...results) => total(stats, results, NOW_MS);
  const missed = inMinute('missed');
  const failed = inMinute('failed', 'unavailable');
  const unexplained = (isServerNamed ? 0 : inMinute('failed')) + (isOutageNamed ? 0 : inMinute('unavailable'));
  const share = (/** @type {number} */ part) =>
    `${number(part)} of ${count(inMinute('delivered') + missed + failed, 'push', 'pushes')}`;

  /** @type {(Finding | false)[]} */
  const findings = [
    missed > MISSED_USUALLY &&
      missed > inMinute('delivered') && {
        level: 'warn',
        effect: 'Most pushes don’t reach their clients',
        title: `Clients missed ${share(missed)} in the last minute`,
        text: 'Their gateways or servers answer, but the clients had left, read too slowly, or did not acknowledge.',
        remedy: 'Send a test push to such a user: its result names the reason.',
      },
    unexplained > 0 &&
      stats.failing.length === 0 && {
        level: 'warn',
        title: `${share(failed)} failed in the last minute`,
        text: 'No gateway or server fails now. The senders got an error or the outcome “failed” or “partial”.',
      },
  ];
  return findings.filter((finding) => finding !== false);
}

/**
 * Finding about results that are missing.
 *
 * @param {PushStats | Error} stats
 * @param {string[]} unreported processes that run, and lack some report
 * @returns {Finding[]}
 */
export function ofUnknown(stats, unreported) {
  const effect = UNCONFIRMED;
  const title = 'Results of pushes are missing';
  if (stats instanceof Error) {
    return [{ level: 'warn', effect, title, text: sentence(stats.message) }];
  }

  const names = listed(unreported.filter((name) => stats.unknown.includes(name)).map(plain));
  const text = `No report came from ${names}, so this page does not see the pushes that services send there.`;
  const remedy = `Upgrade ${names} to the release of this console. If that is done, check the network path there.`;
  return names === '' ? [] : [{ level: 'warn', effect, title, text, remedy }];
}
