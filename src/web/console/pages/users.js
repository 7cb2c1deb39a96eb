/** Search for a user, and the list of all connections. */
import { can, reach, reachesAll } from '../access.js';
import { cached, change, path } from '../api.js';
import { confirm } from '../confirm.js';
import { address, field, h, link, name, plain } from '../dom.js';
import { time } from '../format.js';
import { pages } from '../table.js';

/** @typedef {import('../bodies.js').Connection} Connection */
/** @typedef {import('../table.js').Column<Connection>} Column */

/** Rows in one request. */
const PAGE = 50;

/**
 * Columns for connections.
 *
 * @param {('user' | 'gateway')[]} without columns that would be the same in all rows
 * @returns {Column[]}
 */
export function connectionColumns(without) {
  /** @type {Column[]} */
  const columns = [
    { title: 'User', kind: 'wide', cell: ({ user = '' }) => link(['users', user], name(user)) },
    {
      title: 'Gateway',
      cell: ({ gateway }) => (reachesAll() ? link(['gateways', gateway], name(gateway)) : name(gateway)),
    },
    { title: 'Connection', kind: 'line', cell: ({ id }) => id },
    { title: 'Device', cell: ({ device }) => (device === null ? '–' : name(device)) },
    { title: 'Address', kind: 'line', cell: ({ remote }) => remote ?? '–' },
    { title: 'Connected', kind: 'line', cell: ({ connected_at: at }) => time(at) },
  ];
  return columns.filter(({ title }) => !without.some((column) => column === title.toLowerCase()));
}

/**
 * Button that closes one connection.
 *
 * @param {string} user
 * @param {Connection} connection
 */
export function disconnectButton(user, { id, device, gateway }) {
  const which = `the connection ${id} of ${plain(user)} at ${plain(gateway)}${device === null ? '' : ` (${plain(device)})`}`;
  const ask = () =>
    void confirm({
      title: 'Disconnect 1 connection?',
      effect: [`This closes ${which}. The client is told not to connect again by itself.`],
      verb: 'Disconnect',
      isHarmful: true,
      run: async () => {
        await change('DELETE', path`v1/connections/${id}`);
        return `The connection ${id} is closed.`;
      },
    });
  return h('button', { type: 'button', onclick: ask, 'aria-label': `Disconnect ${id}` }, 'Disconnect');
}

/** @type {import('../app.js').PageFunction} */
export function page({ query, signal }) {
  const user = h('input', { id: 'user', name: 'user', required: true, autocomplete: 'off', spellcheck: 'false' });
  const find = h(
    'form',
    { class: 'filters', onsubmit: go },
    field('User id', user, 'Exactly as the clients send it'),
    h('button', { class: 'main' }, 'Show'),
  );
  /** @param {Event} event */
  function go(event) {
    event.preventDefault();
    location.hash = address(['users', user.value]);
  }
  if (!reachesAll()) {
    return {
      title: 'Users',
      content: [find, h('p', { class: 'notice' }, `${reach()} So this page has no list of all connections.`)],
    };
  }
  const device = query.get('device') ?? '';
  const of = h('input', { id: 'device', name: 'device', value: device, autocomplete: 'off', spellcheck: 'false' });
  const choose = h('form', { class: 'filters', onsubmit: filter }, field('Device', of), h('button', {}, 'Filter'));
  /** @param {Event} event */
  function filter(event) {
    event.preventDefault();
    location.hash = address(['users'], of.value === '' ? {} : { device: of.value });
  }
  const empty = device === '' ? 'Nobody is connected.' : 'No connection has this device.';
  const list = pages(
    { caption: 'Connections', key: (row) => row.id, empty, columns: connectionColumns([]) },
    async (cursor) => {
      const search = new URLSearchParams({ limit: String(PAGE), ...(cursor && { cursor }), ...(device && { device }) });
      const { body } = /** @type {{ body: import('../bodies.js').ConnectionPage }} */ (
        await cached(`v1/connections?${search}`, signal)
      );
      return { rows: body.connections, next: body.next_cursor };
    },
  );
  const push = can('push') && link(['push'], 'Push to somebody');
  return { title: 'Users', content: [find, push, h('section', {}, h('h2', {}, 'Connections'), choose, list.element)] };
}
