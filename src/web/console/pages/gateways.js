/** Gateways with their connections and leases. */
import { cached } from '../api.js';
import { field, fill, h, link, name, plain } from '../dom.js';
import { ago, count, duration, number, time } from '../format.js';
import { byKind, silence, stateOf } from '../health.js';
import { repeat } from '../live.js';
import { followGateways } from '../losses.js';
import { stateMark } from '../marks.js';
import { readPushes, withDelivery } from '../pushes.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Change} Change */
/** @typedef {import('../bodies.js').Gateway} Gateway */
/** @typedef {import('../bodies.js').PushStats} PushStats */
/** @typedef {import('../bodies.js').Stats} Stats */
/** @typedef {import('../losses.js').Loss} Loss */

const REFRESH_MS = 3000;

const STATES = [
  'all',
  'lost',
  'silent',
  'pushes fail',
  'draining',
  'takes no pushes',
  'shares a URL',
  'not confirmed',
  'serving',
];

/** Order of names in which gw-2 comes before gw-10. */
const BY_NAME = new Intl.Collator('en', { numeric: true });

/** Table of gateways. */
export function gatewayTable() {
  return table({
    caption: 'Gateways',
    key: (/** @type {Gateway} */ gateway) => gateway.id,
    empty: 'No gateway is registered.',
    columns: [
      { title: 'Gateway', kind: 'wide', cell: nameCell },
      { title: 'State', narrow: 'bare', cell: (gateway) => stateMark(stateOf(gateway)) },
      { title: 'Connections', kind: 'number', cell: (row) => number(row.lostAt ? null : row.connections) },
      { title: 'Lease', narrow: 'hidden', cell: lease },
    ],
  });
}

/** @param {Gateway} gateway */
function nameCell({ id, carrier }) {
  const kind = carrier !== undefined && h('span', { class: 'facts' }, ' your server, carried by ', name(carrier));
  return [link(['gateways', id], name(id)), kind];
}

/**
 * Number of gateways in words, with that of the user's own servers if there are any.
 *
 * @param {Gateway[]} all
 */
function countOf(all) {
  const { gateways, servers } = byKind(all);
  const own = servers.length === 0 ? '' : ` and ${count(servers.length, 'server')} of your own`;
  return `${count(gateways.length, 'gateway')}${own}`;
}

/**
 * Live and lost gateways in the order in which they need attention, then by name. Their order does
 * not depend on numbers that change all the time.
 *
 * @param {Gateway[]} live
 * @param {PushStats | Error | null} pushes
 * @param {Loss[]} losses
 */
export function gatewayRows(live, pushes, losses) {
  const lost = losses.filter(({ isBack }) => !isBack).map(lostRow);
  const gateways = [...new Map([...lost, ...withDelivery(live, pushes)].map((row) => [row.id, row])).values()];

  const rank = { bad: 0, warn: 1, good: 2 };
  const rankOf = (/** @type {Gateway} */ gateway) => rank[stateOf(gateway).level];
  return gateways.toSorted((a, b) => rankOf(a) - rankOf(b) || BY_NAME.compare(a.id, b.id));
}

/**
 * @param {Loss} loss
 * @returns {Gateway}
 */
function lostRow({ gateway: id, at }) {
  const session = { url: null, epoch: 0, connections: 0, draining: false, weight: 0 };
  return { id, ...session, lease_remaining_ms: null, lease_ms: 0, lostAt: at };
}

/**
 * Lease in words. They change only with the state, so a table of healthy gateways stands still.
 *
 * @param {Gateway} gateway
 */
export function lease(gateway) {
  const late = silence(gateway);
  if (gateway.lostAt !== undefined) {
    return `ended ${ago(gateway.lostAt)}`;
  }
  if (gateway.lease_remaining_ms === null) {
    return 'not known';
  }
  return late === null ? 'renewed in time' : `${duration(late)} without a renewal`;
}

/** @type {Record<string, string>} */
const WORDS = {
  'gateway.up': 'started',
  'gateway.down': 'ended',
  'gateway.draining': 'is draining',
  'gateway.undrained': 'accepts clients again',
};

/** @type {Record<string, string>} */
const CAUSES = {
  died: 'its process ended',
  expired: 'its lease ran out',
  drained: 'it was stopped',
  closed: 'it was stopped',
  replaced: 'it opened a new session',
};

/**
 * Event of a gateway, for a list.
 *
 * @param {Change} change
 */
export function eventItem({ type, gateway = '', at, reason = '' }) {
  const cause = CAUSES[reason] ?? plain(reason);
  const text = [link(['gateways', gateway], name(gateway)), ` ${WORDS[type] ?? type}`, cause !== '' && `: ${cause}`];
  return h('li', {}, time(at), h('span', {}, text));
}

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const gateways = gatewayTable();
  const facts = h('p', { class: 'facts', role: 'status' }, 'Loading …');
  const filter = h('input', { id: 'filter', type: 'search', autocomplete: 'off', spellcheck: 'false', oninput: show });
  const choice = STATES.map((value) => h('option', { value }, value));
  const state = h('select', { id: 'state', onchange: show }, choice);

  /** @type {Gateway[] | null} */
  let live = null;
  /** @type {PushStats | Error | null} */
  let pushes = null;
  /** @type {Loss[]} */
  let losses = [];

  function show() {
    const isWanted = (/** @type {Gateway} */ gateway) =>
      gateway.id.includes(filter.value) && (state.value === 'all' || stateOf(gateway).text === state.value);
    if (live) {
      gateways.show(gatewayRows(live, pushes, losses).filter(isWanted));
    }
  }

  void repeat(REFRESH_MS, signal, async () => {
    try {
      const { body } = /** @type {{ body: Stats }} */ (await cached('v1/stats?all_apps=true', signal));
      live = body.gateways;
      fill(facts, `${countOf(live)} with ${count(body.connections, 'connection')}.`);
      show();
    } catch (error) {
      if (!signal.aborted) {
        live = null;
        gateways.fail(error);
      }
    }
  });
  void repeat(REFRESH_MS, signal, async () => {
    pushes = await readPushes(signal);
    show();
  });

  const onHistory = (/** @type {import('../losses.js').GatewayHistory} */ history) => {
    losses = history.losses;
    show();
  };
  followGateways(signal, onHistory, { counts: false });

  const filters = h('div', { class: 'filters' }, field('Name contains', filter), field('State', state));
  return { title: 'Gateways', content: [filters, facts, gateways.element] };
}
