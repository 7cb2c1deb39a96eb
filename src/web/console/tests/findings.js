/** Findings about servers on session streams, and about gateways that share a `deliver_url`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';

import { judge, stateOf, verdict } from '../health.js';
import { ofDelivery, withDelivery } from '../pushes.js';

/** @import { Gateway, PushStats } from '../bodies.js' */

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
 * Findings about these gateways, in a cluster whose directory works.
 *
 * @param {Gateway[]} gateways
 * @param {Partial<PushStats>} [results]
 */
function findings(gateways, results = {}) {
  const cluster = { cluster: 'c', node: 1, leader: 1, term: 1, quorum: 0, changing: false, applied: 1, members: [] };
  const stats = { connections: 0, users: 0, topics: 0, gateways, revision: 1 };
  return judge({ cluster, stats, ageMs: 0, unready: null, warning: null }, pushes(results), null, [], []);
}

test('only a session without a stream needs a deliver_url', () => {
  const results = { without_deliver_url: ['chat'] };
  assert.deepEqual(findings([gateway('chat', { carrier: 'gw-1' })], results), []);
  assert.match(findings([gateway('chat')], results)[0]?.text ?? '', /^Gateway chat has no deliver_url/);
});

test('failing pushes to a server on a stream lead to its carrier', () => {
  const failing = [{ gateway: 'chat', pushes: 3, status: 'unreachable', age_ms: 10, process: 'node 2' }];
  const [finding] = findings([gateway('chat', { carrier: 'gw-1' })], { failing });
  assert.equal(finding?.title, 'Pushes to server chat fail');
  assert.equal(finding.remedy, 'Look at the server, and check that node 2 reaches its carrier gw-1.');
  assert.doesNotMatch(finding.text, /gateway/);
});

test('a silent server on a stream may lack a gateway', () => {
  const [finding] = findings([gateway('chat', { carrier: 'gw-1', lease_remaining_ms: 1000 })]);
  assert.equal(finding?.title, 'Server chat is silent');
  assert.match(finding.text, /reaches no gateway/);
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
  assert.equal(verdict(findings(empty, results), FINE).text, `${FINE}, but look at this`);
});

test('the page of a gateway names the others that share a deliver_url', () => {
  const rows = withDelivery([gateway('a'), gateway('c')], pushes({ shared_deliver_url: ['a', 'b'] }));
  assert.deepEqual(
    rows.map((row) => stateOf(row)[1]),
    ['shares a URL', 'serving'],
  );
  assert.match(ofDelivery(rows.slice(0, 1))[0]?.text ?? '', /a and b/);
  assert.deepEqual(ofDelivery(rows.slice(1)), []);
});
