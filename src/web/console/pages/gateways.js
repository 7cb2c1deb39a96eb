/** Gateways with their connections, streams and leases. */
import { cached } from '../api.js';
import { followDiagnosis, processesOf } from '../diagnosis.js';
import { field, fill, h, link, name, plain } from '../dom.js';
import { ago, count, duration, number, time } from '../format.js';
import { byAttention, byKind, silence, stateOf } from '../health.js';
import { serversLink, sessionLink } from '../links.js';
import { REFRESH_MS, repeat } from '../live.js';
import { followGateways } from '../losses.js';
import { stateMark } from '../marks.js';
import { readPushes, withDelivery } from '../pushes.js';
import { causeInWords } from '../servers.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Event} Change */
/** @typedef {import('../rows.js').Gateway} Gateway */
/** @typedef {import('../bodies.js').Process} Process */
/** @typedef {import('../bodies.js').PushStats} PushStats */
/** @typedef {import('../bodies.js').Stats} Stats */
/** @typedef {import('../losses.js').Loss} Loss */

const STATES = [
  'all',
  'lost',
  'silent',
  'pushes fail',
  'no answer',
  'draining',
  'takes no pushes',
  'shares a URL',
  'not confirmed',
  'serving',
];

/** Table of gateways. */
export function gatewayTable() {
  return table({
    caption: 'Gateways',
    key: (/** @type {Gateway} */ gateway) => gateway.id,
    empty: 'No gateway is registered.',
    columns: [
      { title: 'Gateway', kind: 'wide', cell: ({ id }) => link(['gateways', id], name(id)) },
      { title: 'State', narrow: 'bare', cell: (gateway) => stateMark(stateOf(gateway)) },
      { title: 'Connections', kind: 'number', cell: (row) => number(row.lostAt ? null : row.connections) },
      { title: 'Streams', kind: 'number', cell: streamsCell },
      { title: 'Version', narrow: 'hidden', cell: ({ version }) => version ?? '–' },
      { title: 'Lease', narrow: 'hidden', cell: lease },
    ],
  });
}

/** @param {Gateway} gateway */
function streamsCell({ id, streams }) {
  return streams ? serversLink({ carrier: id }, number(streams)) : number(streams);
}

/**
 * Numbers of gateways and of the servers that they carry, each with their connections.
 *
 * @param {Gateway[]} all
 */
function totalsInWords(all) {
  /** @type {(sessions: Gateway[], noun: string) => string} */
  const total = (sessions, noun) => {
    const connections = sessions.reduce((sum, session) => sum + session.connections, 0);
    return `${count(sessions.length, noun)} with ${count(connections, 'connection')}`;
  };

  const { gateways, servers } = byKind(all);
  const streams = servers.length === 0 ? '' : ` The streams lead to ${total(servers, 'server')}.`;
  return `${total(gateways, 'gateway')}.${streams}`;
}

/**
 * Live and lost gateways with their streams, in the order in which they need attention.
 *
 * @param {Gateway[]} live sessions of gateways and servers
 * @param {PushStats | Error | null} pushes
 * @param {Loss[]} losses
 * @param {Process[]} processes
 */
export function gatewayRows(live, pushes, losses, processes) {
  const lost = losses.filter(({ isBack }) => !isBack).map(lostRow);
  const { gateways, servers } = byKind(live);
  const carried = Map.groupBy(servers, ({ carrier }) => carrier);
  const versions = new Map(processes.filter(({ role }) => role === 'gateway').map(({ id, version }) => [id, version]));
  const running = withDelivery(gateways, pushes).map((row) => ({
    ...row,
    streams: carried.get(row.id)?.length ?? 0,
    version: versions.get(row.id),
  }));

  const rows = new Map([...lost, ...running].map((row) => [row.id, row]));
  return byAttention([...rows.values()], stateOf, ({ id }) => id);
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
 * @param {Pick<Gateway, 'lease_ms' | 'lease_remaining_ms' | 'lostAt'>} gateway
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
 * Event of a gateway or a server, for a list.
 *
 * @param {Change} change
 */
export function eventItem({ type, gateway = '', at, reason, cause }) {
  const ofGateway = reason === undefined ? '' : (CAUSES[reason] ?? plain(reason));
  const why = cause === undefined ? ofGateway : causeInWords(cause);
  const text = [sessionLink(gateway), ` ${WORDS[type] ?? type}`, why !== '' && `: ${why}`];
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
  /** @type {Process[]} */
  let processes = [];

  function show() {
    const isWanted = (/** @type {Gateway} */ gateway) =>
      gateway.id.includes(filter.value) && (state.value === 'all' || stateOf(gateway).text === state.value);
    if (live) {
      gateways.show(gatewayRows(live, pushes, losses, processes).filter(isWanted));
    }
  }

  void repeat(REFRESH_MS, signal, async () => {
    try {
      const { body } = /** @type {{ body: Stats }} */ (await cached('v1/stats?all_apps=true', signal));
      live = body.gateways;
      fill(facts, totalsInWords(live));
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
  followGateways(signal, onHistory);
  followDiagnosis(signal, (diagnosis) => {
    processes = processesOf(diagnosis);
    show();
  });

  const filters = h('div', { class: 'filters' }, field('Name contains', filter), field('State', state));
  return { title: 'Gateways', content: [filters, facts, gateways.element] };
}
