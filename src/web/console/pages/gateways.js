/** Gateways with their connections and leases. */
import { cached } from '../api.js';
import { field, fill, h, link, name } from '../dom.js';
import { count, duration, number } from '../format.js';
import { silence, stateOf } from '../health.js';
import { repeat } from '../live.js';
import { mark } from '../marks.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Gateway} Gateway */
/** @typedef {import('../bodies.js').Stats} Stats */

const REFRESH_MS = 3000;

/** Order of names in which gw-2 comes before gw-10. */
const BY_NAME = new Intl.Collator('en', { numeric: true });

/** Table of gateways. */
export function gatewayTable() {
  return table({
    caption: 'Gateways',
    key: (/** @type {Gateway} */ gateway) => gateway.epoch,
    empty: 'No gateway is registered.',
    columns: [
      { title: 'Gateway', kind: 'wide', cell: ({ id }) => link(['gateways', id], name(id)) },
      { title: 'State', cell: (gateway) => mark(...stateOf(gateway)) },
      { title: 'Connections', kind: 'number', cell: ({ connections }) => number(connections) },
      { title: 'Lease', cell: lease },
    ],
  });
}

/**
 * Gateways in the order in which they need attention, then by name. Their order does not depend on
 * numbers that change all the time.
 *
 * @param {Gateway[]} gateways
 */
export function worstFirst(gateways) {
  const rank = { bad: 0, warn: 1, good: 2 };
  const of = (/** @type {Gateway} */ gateway) => rank[stateOf(gateway)[0]];
  return gateways.toSorted((a, b) => of(a) - of(b) || BY_NAME.compare(a.id, b.id));
}

/**
 * Lease in words. They change only with the state, so a table of healthy gateways stands still.
 *
 * @param {Gateway} gateway
 */
export function lease(gateway) {
  const late = silence(gateway);
  if (gateway.lease_remaining_ms === null) {
    return 'not known';
  }
  return late === null ? 'renewed in time' : `${duration(late)} without a renewal`;
}

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const gateways = gatewayTable();
  const facts = h('p', { class: 'facts', role: 'status' }, 'Loading …');
  const filter = h('input', { id: 'filter', type: 'search', autocomplete: 'off', spellcheck: 'false', oninput: show });
  const choice = ['all', 'silent', 'draining', 'not confirmed', 'serving'].map((value) =>
    h('option', { value }, value),
  );
  const state = h('select', { id: 'state', onchange: show }, choice);
  /** @type {Gateway[]} */
  let all = [];

  function show() {
    const isWanted = (/** @type {Gateway} */ gateway) =>
      gateway.id.includes(filter.value) && (state.value === 'all' || stateOf(gateway)[1] === state.value);
    gateways.show(all.filter(isWanted));
  }

  void repeat(REFRESH_MS, signal, async () => {
    try {
      const { body } = /** @type {{ body: Stats }} */ (await cached('v1/stats?all_apps=true', signal));
      all = worstFirst(body.gateways);
      fill(facts, `${count(all.length, 'gateway')} with ${count(body.connections, 'connection')}.`);
      show();
    } catch (error) {
      if (!signal.aborted) {
        gateways.fail(error);
      }
    }
  });
  const filters = h('div', { class: 'filters' }, field('Name contains', filter), field('State', state));
  return { title: 'Gateways', content: [filters, facts, gateways.element] };
}
