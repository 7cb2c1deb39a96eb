/** Findings and headlines for given states of a cluster. */
import assert from 'node:assert/strict';
import { test } from 'node:test';

import { judge, settled, stateOf, unreported, verdict } from '../health.js';
import { ofDelivery, withDelivery } from '../pushes.js';

/** @import { Gateway, Member, MessageStore, PushStats, ServerFinding, ServerList } from '../bodies.js' */

const FINE = 'Everybody can be reached';

/**
 * @param {string} id
 * @param {Partial<Gateway>} [fields]
 * @returns {Gateway}
 */
function gateway(id, fields) {
  const lease = { lease_ms: 10_000, lease_remaining_ms: 9000 };
  return { id, url: null, epoch: 1, connections: 2, draining: false, weight: 0, ...lease, ...fields };
}

/**
 * @param {Partial<PushStats>} fields
 * @returns {PushStats}
 */
function pushes(fields) {
  const none = { intervals: [], failing: [], without_deliver_url: [], unknown: [], outages: [] };
  return { interval_ms: 5000, ...none, ...fields };
}

/**
 * Snapshot of a cluster with three nodes.
 *
 * @param {Gateway[]} gateways
 * @param {Partial<PushStats>} results
 * @param {number[]} [silent] nodes that do not answer
 * @param {number[]} [loading] nodes that load their state
 */
function snapshot(gateways, results, silent = [], loading = []) {
  /** @type {Member[]} */
  const members = [1, 2, 3].map((id) => {
    const state = silent.includes(id) ? 'unknown' : 'follower';
    return { id, role: 'voter', peer: `n${id}:7000`, api: '', state, applied: 1, lag: 0, short_of_space: null };
  });
  const group = { cluster: 'c', node: 1, leader: 1, term: 1, quorum: 2, changing: false, applied: 1 };
  const cluster = { ...group, members, loading };
  const stats = { connections: 0, users: 0, topics: 0, gateways, revision: 1 };
  const missing = unreported({ cluster, stats }, pushes(results));
  return { cluster, stats, ageMs: 0, unready: null, warning: null, unreported: missing };
}

/**
 * @param {Gateway[]} gateways
 * @param {Partial<PushStats>} [results]
 * @param {number[]} [silent] nodes that do not answer
 * @param {MessageStore | null} [store]
 */
function findings(gateways, results = {}, silent = [], store = null) {
  return judge(snapshot(gateways, results, silent), pushes(results), store, [], [], null);
}

const FLEET = [gateway('gw-1'), gateway('chat', { carrier: 'gw-1' })];

/**
 * List of servers with findings of these kinds and levels.
 *
 * @param {...[string, ServerFinding['level']]} kinds
 * @returns {ServerList}
 */
function servers(...kinds) {
  const rest = { group: 'chat', app: null, text: '', remedy: '' };
  const found = kinds.map(([kind, level]) => ({ kind, level, title: kind, ...rest }));
  return { servers: [], applications: [], ended: [], refused: [], findings: found, window_ms: 0, unknown: [] };
}

/**
 * Headline, and the titles of the cards.
 *
 * @param {ServerList | Error} list
 * @param {Gateway[]} [sessions]
 * @param {Partial<PushStats>} [results]
 */
function firstScreen(list, sessions = FLEET, results = {}) {
  const now = snapshot(sessions, results);
  const found = judge({ ...now, unreported: unreported(now, list) }, pushes(results), null, [], [], list);
  return [verdict(found, FINE).text, ...found.map(({ title }) => title)];
}

/** Store on node 3 that refuses connections. @type {MessageStore} */
const DEAD_STORE = {
  engine: 'embedded',
  node: 3,
  state: 'unavailable',
  message: 'node 3 can’t be reached: Connection refused (os error 111); start node 3',
};

test('a dead node gets one finding, and the headline says that users are reached', () => {
  const found = findings([gateway('a')], { unknown: ['node 3'] }, [3]);
  assert.deepEqual(
    found.map(({ title, remedy }) => [title, remedy]),
    [['Directory node 3 does not answer', 'Start node 3 (n3:7000) again. Replace a node whose disk is lost.']],
  );
  assert.equal(verdict(found, FINE).text, `${FINE}, with 1 warning`);
});

test('a loading node gets one finding, and counts for the majority', () => {
  const results = { unknown: ['node 2', 'node 3'] };
  const found = judge(snapshot([gateway('a')], results, [3], [2]), pushes(results), null, [], [], null);
  assert.deepEqual(
    found.map(({ title }) => title),
    ['Directory node 3 does not answer', 'Node 2 loads its state'],
  );
  assert.equal(verdict(found, FINE).text, `${FINE}, with 2 warnings`);
});

test('a dead node with the message store gets one finding, also after a stored push', () => {
  const intervals = [{ delivered: 0, offline: 0, missed: 0, failed: 0, unavailable: 1 }];
  const found = findings([gateway('a')], { unknown: ['node 3'], intervals }, [3], DEAD_STORE);
  assert.deepEqual(
    found.map(({ title }) => title),
    ['Stored messages are down: node 3 has the store, and does not answer'],
  );
  assert.equal(verdict(found, FINE).text, 'Stored pushes fail');

  const [majority, ...others] = findings([gateway('a')], {}, [2, 3], DEAD_STORE);
  assert.match(majority?.text ?? '', /Stored pushes fail, because node 3 has the message store/);
  assert.deepEqual(others, []);
});

test('without a majority no gateway is blamed for its lease', () => {
  const found = findings([gateway('a', { lease_remaining_ms: 0 })], {}, [2, 3]);
  assert.deepEqual(
    found.map(({ title }) => title),
    ['The directory has no majority'],
  );
});

test('the message of a process is a sentence without an error number', () => {
  const [finding] = findings([gateway('a')], {}, [], DEAD_STORE);
  assert.equal(finding?.text, 'Node 3 can’t be reached: Connection refused; start node 3.');
});

test('only a process that runs is blamed for a missing report', () => {
  const gateways = [gateway('old'), gateway('frozen', { lease_remaining_ms: 1000 })];
  const found = findings(gateways, { unknown: ['gateway frozen', 'gateway killed', 'gateway old'] });
  assert.deepEqual(
    found.map(({ title }) => title),
    ['Gateway frozen is silent', 'Results of pushes are missing'],
  );
  assert.match(found[1]?.remedy ?? '', /^Upgrade gateway old to/);
});

test('a missing report counts from the second snapshot on', () => {
  const [fine, lacking] = [snapshot([], {}), snapshot([], { unknown: ['node 3'] })];
  assert.deepEqual(settled(lacking, fine)?.unreported, []);
  assert.deepEqual(settled(snapshot([], { unknown: ['node 3'] }, [3]), lacking)?.unreported, []);
  assert.deepEqual(settled(lacking, lacking)?.unreported, ['node 3']);
});

test('only a session without a stream needs a deliver_url', () => {
  const results = { without_deliver_url: ['chat'] };
  assert.deepEqual(findings(FLEET, results), []);
  assert.match(findings([gateway('chat')], results)[0]?.text ?? '', /^Gateway chat has no deliver_url/);
});

test('failing pushes to a server on a stream lead to its carrier', () => {
  const failing = [{ gateway: 'chat', pushes: 3, status: 'unreachable', age_ms: 10, process: 'node 2' }];
  const [finding] = findings(FLEET, { failing });
  assert.equal(finding?.title, 'Pushes to server chat fail');
  assert.equal(finding.remedy, 'Look at the server, and check that node 2 reaches its carrier gw-1.');
  assert.doesNotMatch(finding.text, /gateway/);
});

test('old timeouts are no finding once the server reads its stream again', () => {
  const server = /** @type {ServerList['servers'][number]} */ ({ name: 'chat', state: 'serving' });
  const list = { ...servers(), servers: [server] };
  const failure = { gateway: 'chat', pushes: 56, status: 'timeout', age_ms: 20_000, process: 'node 2' };
  assert.deepEqual(firstScreen(list, FLEET, { failing: [failure] }), [FINE]);

  for (const change of [{ age_ms: 10 }, { status: 'unreachable' }]) {
    const [, title] = firstScreen(list, FLEET, { failing: [{ ...failure, ...change }] });
    assert.equal(title, 'Pushes to server chat fail');
  }
});

test('a thousand failing servers get one finding', () => {
  const fleet = Array.from({ length: 1000 }, (_, at) => gateway(`web-${at}`, { carrier: 'gw-1' }));
  const failing = fleet.map(({ id }) => ({ gateway: id, pushes: 1, status: 'timeout', age_ms: 1, process: 'node 2' }));
  const [, ...titles] = firstScreen(servers(), [...FLEET, ...fleet], { failing });
  assert.deepEqual(titles, ['Pushes to server web-0 fail, and those to 999 more servers']);
});

test('the headline follows the findings of the cluster about servers', () => {
  assert.deepEqual(firstScreen(servers()), [FINE]);
  assert.deepEqual(firstScreen(servers(['refused', 'bad'])), ['Some users may be out of reach', 'refused']);
  assert.deepEqual(firstScreen(servers(['cut_off', 'warn'])), ['Some users may be out of reach', 'cut_off']);

  const late = [gateway('gw-1'), gateway('chat', { carrier: 'gw-1', lease_remaining_ms: 1000 })];
  assert.deepEqual(firstScreen(servers(['silent', 'bad']), late), ['Some users can’t be reached', 'silent']);
});

test('the failed pushes of a crash loop get no finding of their own', () => {
  const intervals = [{ delivered: 90, offline: 0, missed: 0, failed: 9, unavailable: 0 }];
  const shown = firstScreen(servers(['crashes', 'warn']), FLEET, { intervals });
  assert.deepEqual(shown, [`${FINE}, with 1 warning`, 'crashes']);
});

test('servers of unknown state are never healthy', () => {
  const behindOthers = servers(...Array(9).fill(['crashes', 'warn']), ['unknown', 'warn']);
  for (const list of [new Error('no'), { ...servers(), unknown: ['gateway gw-1'] }, behindOthers]) {
    assert.equal(firstScreen(list)[0], 'Delivery can’t be confirmed');
  }
});

test('a server is no substitute for a gateway', () => {
  const server = gateway('chat', { carrier: 'gw-1' });
  assert.deepEqual(firstScreen(servers(['no_carrier', 'bad']), [server]), ['Nobody can be reached', 'no_carrier']);

  const drained = firstScreen(servers(['no_carrier', 'warn']), [gateway('gw-1', { draining: true }), server]);
  assert.deepEqual(drained, ['New clients can’t connect to the gateways', 'no_carrier']);
});

test('gateways that share a deliver_url get one finding', () => {
  const results = { shared_deliver_url: ['a', 'b'] };
  const found = findings([gateway('a', { connections: 0 }), gateway('b'), gateway('c')], results);
  assert.deepEqual(
    found.map(({ title }) => title),
    ['2 gateways share a deliver_url'],
  );
  assert.match(found[0]?.text ?? '', /^Each of a and b /);
  assert.equal(verdict(found, FINE).text, 'Some users can’t get pushes');

  const empty = ['a', 'b'].map((id) => gateway(id, { connections: 0 }));
  assert.equal(verdict(findings(empty, results), FINE).text, `${FINE}, with 1 warning`);
});

test('the page of a gateway names the others that share a deliver_url', () => {
  const rows = withDelivery([gateway('a'), gateway('c')], pushes({ shared_deliver_url: ['a', 'b'] }));
  assert.deepEqual(
    rows.map((row) => stateOf(row).text),
    ['shares a URL', 'serving'],
  );
  assert.match(ofDelivery(rows.slice(0, 1))[0]?.text ?? '', /a and b/);
  assert.deepEqual(ofDelivery(rows.slice(1)), []);
});
