/** One gateway: its state, its drain, its connections, and after a loss the users it had. */
import { can } from '../access.js';
import { cached, change, path } from '../api.js';
import { confirm } from '../confirm.js';
import { field, fill, h, link, name, plain } from '../dom.js';
import { count, number } from '../format.js';
import { stateOf } from '../health.js';
import { repeat } from '../live.js';
import { offline, usersOf } from '../losses.js';
import { mark } from '../marks.js';
import { pages, table } from '../table.js';
import { connectionColumns } from './users.js';
import { lease } from './gateways.js';

/** @typedef {import('../bodies.js').Gateway} Gateway */

const REFRESH_MS = 2000;

/** Users of a lost gateway who are looked up. */
const LOST_MOST = 10_000;

/** @type {import('../app.js').PageFunction} */
export function page({ names: [id = '', topic, revision], signal }) {
  if (topic === 'lost') {
    return lost(id, Number(revision), signal);
  }
  const facts = h('dl', { class: 'details' });
  const actions = h('div', { class: 'buttons' });
  /** @type {Gateway[]} */
  let all = [];
  void repeat(REFRESH_MS, signal, async () => {
    const { body } = /** @type {{ body: { gateways: Gateway[] } }} */ (
      await cached('v1/gateways?all_apps=true', signal).catch(() => ({ body: { gateways: all } }))
    );
    all = body.gateways;
    const gateway = all.find((gateway) => gateway.id === id);
    fill(
      facts,
      gateway ? details(gateway) : h('div', {}, h('dt', {}, 'State'), h('dd', {}, mark('bad', 'not registered'))),
    );
    fill(actions, can('control') && gateway && drainButton(gateway, () => all));
  });
  const connections = pages(
    {
      caption: 'Connections',
      key: (row) => row.id,
      empty: 'It has no connections.',
      columns: connectionColumns(['gateway']),
    },
    async (cursor) => {
      const query = new URLSearchParams({ gateway: id, limit: '50', ...(cursor && { cursor }) });
      const { body } = /** @type {{ body: import('../bodies.js').ConnectionPage }} */ (
        await cached(`v1/connections?${query}`, signal)
      );
      return { rows: body.connections, next: body.next_cursor };
    },
  );
  return { title: id, content: [facts, actions, h('section', {}, h('h2', {}, 'Connections'), connections.element)] };
}

/** @param {Gateway} gateway */
function details(gateway) {
  /** @type {[string, import('../dom.js').Child][]} */
  const facts = [
    ['State', mark(...stateOf(gateway))],
    ['Connections', number(gateway.connections)],
    ['Lease', lease(gateway)],
    ['Address for clients', gateway.url === null ? 'none' : name(gateway.url)],
    ['API', gateway.api === undefined ? 'none' : name(gateway.api)],
  ];
  return facts.map(([title, value]) => h('div', {}, h('dt', {}, title), h('dd', {}, value)));
}

/**
 * @param {Gateway} gateway
 * @param {() => Gateway[]} all current state of all gateways
 */
function drainButton({ id, draining }, all) {
  return draining
    ? h('button', { type: 'button', onclick: () => void undrain(id) }, 'End the drain')
    : h('button', { type: 'button', onclick: () => void drain(id, all()) }, 'Drain …');
}

/**
 * @param {string} id
 * @param {Gateway[]} all
 */
function drain(id, all) {
  const others = all.filter((other) => other.id !== id && !other.draining).length;
  const clients = count(all.find((gateway) => gateway.id === id)?.connections ?? 0, 'client');
  const where =
    others === 0
      ? 'No other gateway accepts clients, so they lose their connections.'
      : `They move to ${count(others, 'other gateway')} and miss no message.`;
  const rate = h('input', { id: 'rate', name: 'rate', type: 'number', min: 0, value: 500, required: true });
  const deadline = h('input', { id: 'deadline', name: 'deadline', type: 'number', min: 1, value: 60, required: true });
  return confirm({
    title: `Drain ${plain(id)}?`,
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

/** @param {string} id */
function undrain(id) {
  return confirm({
    title: `End the drain of ${plain(id)}?`,
    effect: ['The gateway accepts clients again. Clients that were told to leave still do so.'],
    verb: 'End the drain',
    run: async () => {
      await change('DELETE', path`v1/gateways/${id}/drain`);
      return `${plain(id)} accepts clients again.`;
    },
  });
}

/**
 * Users of a lost gateway who have not come back.
 *
 * @param {string} id
 * @param {number} revision at which the session ended
 * @param {AbortSignal} signal
 */
function lost(id, revision, signal) {
  const facts = h('p', { class: 'facts', role: 'status' }, 'Reading the connections that ended with the gateway …');
  const missing = table({
    caption: 'Users who have not come back',
    key: (/** @type {string} */ user) => user,
    empty: 'Everybody is online again.',
    columns: [{ title: 'User', kind: 'wide', cell: (user) => link(['users', user], name(user)) }],
  });
  const read = async () => {
    try {
      const users = await usersOf(id, revision, LOST_MOST, signal);
      const away = await offline(users);
      const more = users.length === LOST_MOST ? ' The gateway had more; these are the first.' : '';
      fill(facts, `${number(away.length)} of ${count(users.length, 'user')} have not come back.${more}`);
      missing.show(away);
    } catch (error) {
      if (!signal.aborted) {
        fill(facts);
        missing.fail(error);
      }
    }
  };
  void read();
  const again = h('button', { type: 'button', onclick: () => void read() }, 'Look again');
  const back = link(['gateways', id], 'The gateway now');
  return {
    title: `Users of ${plain(id)} when it was lost`,
    content: [facts, h('div', { class: 'buttons' }, again, back), missing.element],
  };
}
