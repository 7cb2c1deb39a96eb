/** One gateway: its state, its drain, its connections, and after a loss the users it had. */
import { can } from '../access.js';
import { cached, change, path } from '../api.js';
import { confirm } from '../confirm.js';
import { failure, field, fill, h, link, name, plain, short } from '../dom.js';
import { count, number, time } from '../format.js';
import { byKind, lossInWords, stateOf } from '../health.js';
import { repeat } from '../live.js';
import { followGateways } from '../losses.js';
import { findingList, mark, stateMark } from '../marks.js';
import { ofDelivery, readPushes } from '../pushes.js';
import { table } from '../table.js';
import { eventItem, gatewayRows, lease } from './gateways.js';
import { connectionList } from './users.js';

/** @typedef {import('../bodies.js').Gateway} Gateway */
/** @typedef {import('../losses.js').Loss} Loss */

const REFRESH_MS = 2000;

/** Missing users who are shown before the reader asks for more. */
const MISSING = 20;

/** @type {import('../app.js').PageFunction} */
export function page({ names: [id = ''], signal }) {
  const facts = h('dl', { class: 'details' });
  const findings = h('ul', { class: 'findings' });
  const actions = h('div', { class: 'buttons' });
  const loss = lossSection();
  const events = h('ol', { class: 'events' });
  const connections = connectionList({ gateway: id }, 'It has no connections.', signal);
  const served = h('section', { hidden: true }, h('h2', {}, 'Connections'), connections.element);

  /** @type {Gateway[] | null} */
  let live = null;
  /** @type {import('../bodies.js').PushStats | Error | null} */
  let pushes = null;
  /** @type {Loss[]} */
  let losses = [];

  function show() {
    if (live) {
      const gateway = gatewayRows(live, pushes, losses).find((row) => row.id === id);
      const runs = gateway !== undefined && gateway.lostAt === undefined;
      fill(facts, details(gateway, live));
      fill(findings, findingList(ofDelivery(runs ? [gateway] : []), false));
      fill(actions, can('control') && runs && drainButton(gateway, () => live ?? []));
      served.hidden = !runs;
    }
  }

  void repeat(REFRESH_MS, signal, async () => {
    try {
      const { body } = /** @type {{ body: { gateways: Gateway[] } }} */ (
        await cached('v1/gateways?all_apps=true', signal)
      );
      live = body.gateways;
      show();
    } catch (error) {
      live = null;
      fill(findings, h('li', { class: 'bad' }, failure(error)));
    }
  });
  void repeat(REFRESH_MS, signal, async () => {
    pushes = await readPushes(signal);
    show();
  });

  const onHistory = (/** @type {import('../losses.js').GatewayHistory} */ history) => {
    losses = history.losses;
    loss.show(losses.find(({ census }) => census?.missing.length) ?? losses[0]);
    fill(events, history.events.slice(0, 10).map(eventItem));
    show();
  };
  followGateways(signal, onHistory, { only: id });

  const latest = h('section', {}, h('h2', {}, 'Latest events'), events);
  return { title: id, content: [facts, findings, actions, loss.element, served, latest] };
}

/**
 * @param {Gateway | undefined} gateway
 * @param {Gateway[]} all
 */
function details(gateway, all) {
  /** @type {(title: string, value: import('../dom.js').Child) => HTMLElement} */
  const fact = (title, value) => h('div', {}, h('dt', {}, title), h('dd', {}, value));
  if (!gateway) {
    return [fact('State', mark('warn', 'does not run'))];
  }

  const state = [fact('State', stateMark(stateOf(gateway))), fact('Lease', lease(gateway))];
  if (gateway.lostAt !== undefined) {
    return state;
  }

  const { id, url, api, carrier } = gateway;
  const connections = fact('Connections', number(gateway.connections));
  const address = fact('Address for clients', url === null ? 'none' : name(url));
  if (carrier !== undefined) {
    const kind = [fact('Kind', 'server of your own'), fact('Carrier', link(['gateways', carrier], name(carrier)))];
    return [...state, connections, ...kind, url !== null && address];
  }

  const servers = carriedBy(id, all);
  const carried = servers > 0 && fact('Carries', `${count(servers, 'server')} of your own`);
  return [...state, connections, carried, address, fact('API', api === undefined ? 'none' : name(api))];
}

/**
 * Number of the user's own servers whose streams end at a gateway.
 *
 * @param {string} id
 * @param {Gateway[]} all
 */
function carriedBy(id, all) {
  return all.filter(({ carrier }) => carrier === id).length;
}

/** Section about a loss of the gateway, with the users who have not come back. */
function lossSection() {
  const heading = h('h2');
  const facts = h('p', { class: 'facts' });
  const missing = table({
    caption: 'Users who have not come back',
    key: (/** @type {string} */ user) => user,
    empty: '',
    limit: MISSING,
    columns: [{ title: 'Not back', kind: 'wide', cell: (user) => link(['users', user], name(user)) }],
  });
  const element = h('section', { hidden: true }, heading, facts, missing.element);

  /** @param {Loss | undefined} loss */
  function show(loss) {
    element.hidden = !loss;
    if (loss) {
      fill(heading, 'Lost at ', time(loss.at));
      fill(facts, lossInWords(loss));
      missing.show(loss.census?.missing ?? []);
      missing.element.hidden = !loss.census?.missing.length;
    }
  }

  return { element, show };
}

/**
 * @param {Gateway} gateway
 * @param {() => Gateway[]} all current state of all gateways
 */
function drainButton({ id, draining, carrier }, all) {
  const isServer = carrier !== undefined;
  return draining
    ? h('button', { type: 'button', onclick: () => void undrain(id, isServer) }, 'End the drain')
    : h('button', { type: 'button', onclick: () => void (isServer ? drainServer : drain)(id, all()) }, 'Drain …');
}

/**
 * @param {string} id
 * @param {Gateway[]} all
 */
function clientsOf(id, all) {
  return count(all.find((gateway) => gateway.id === id)?.connections ?? 0, 'client');
}

/**
 * A server of the user's own only learns that it is drained, so the dialog has no rate or deadline.
 *
 * @param {string} id
 * @param {Gateway[]} all
 */
function drainServer(id, all) {
  const clients = clientsOf(id, all);
  return confirm({
    title: `Drain ${short(id)}?`,
    effect: [
      `The server is told to accept no new clients, and to send its ${clients} away. Its own code decides how. ` +
        'The drain lasts until it is ended.',
    ],
    verb: `Drain ${clients}`,
    isHarmful: true,
    run: async () => {
      await change('POST', path`v1/gateways/${id}/drain`, {});
      return `${plain(id)} is draining.`;
    },
  });
}

/**
 * @param {string} id
 * @param {Gateway[]} all
 */
function drain(id, all) {
  const clients = clientsOf(id, all);
  const others = byKind(all).gateways.filter((other) => other.id !== id && !other.draining);
  const where = `${destinations(others)}${newCarriers(carriedBy(id, all), others)}`;
  const rate = h('input', { id: 'rate', name: 'rate', type: 'number', min: 0, value: 500, required: true });
  const deadline = h('input', { id: 'deadline', name: 'deadline', type: 'number', min: 1, value: 60, required: true });

  return confirm({
    title: `Drain ${short(id)}?`,
    effect: [
      `The gateway accepts no new clients, and tells its ${clients} to leave. ${where} The drain lasts until it is ended.`,
    ],
    verb: `Drain ${clients}`,
    isHarmful: true,
    fields: [field('Clients per second', rate), field('Seconds until the rest is closed', deadline)],
    run: async (form) => {
      const body = { rate_per_s: Number(form.get('rate')), deadline_ms: 1000 * Number(form.get('deadline')) };
      await change('POST', path`v1/gateways/${id}/drain`, body);
      return `${plain(id)} is draining.`;
    },
  });
}

/**
 * Sentences about the gateways to which a drain sends clients: those with a WebSocket address.
 *
 * @param {Gateway[]} others gateways that are not draining
 */
function destinations(others) {
  const open = others.filter(({ url }) => /^wss?:\/\//i.test(url ?? '')).length;
  const closed = others.length - open;
  if (open === 0) {
    const why = closed === 0 ? 'accepts clients' : 'has an address for clients';
    return `No other gateway ${why}, so they lose their connections.`;
  }

  const rest = `${count(closed, 'gateway')} without an address for clients ${closed === 1 ? 'gets' : 'get'} none.`;
  return `They move to ${count(open, 'other gateway')} and miss no message.${closed === 0 ? '' : ` ${rest}`}`;
}

/**
 * Sentence about the servers that a drained gateway carries, after a space; empty without any.
 *
 * @param {number} carried
 * @param {Gateway[]} others gateways that are not draining
 */
function newCarriers(carried, others) {
  if (carried === 0) {
    return '';
  }
  const servers = `${count(carried, 'server')} of your own`;
  return others.some(({ api }) => api !== undefined)
    ? ` It also tells ${servers} to attach to another gateway, which takes no user offline.`
    : ` It also carries ${servers}, and no other gateway can take over.`;
}

/**
 * @param {string} id
 * @param {boolean} isServer whether it is a server of the user's own
 */
function undrain(id, isServer) {
  return confirm({
    title: `End the drain of ${short(id)}?`,
    effect: [`The ${isServer ? 'server' : 'gateway'} accepts clients again. Clients that were told to leave still do so.`],
    verb: 'End the drain',
    run: async () => {
      await change('DELETE', path`v1/gateways/${id}/drain`);
      return `${plain(id)} accepts clients again.`;
    },
  });
}
