/** Search for a user, and the list of all connections. */
import { reach, reachesAll } from '../access.js';
import { cached, change, path } from '../api.js';
import { confirm } from '../confirm.js';
import { address, field, h, link, name, plain, short } from '../dom.js';
import { time } from '../format.js';
import { sessionLink } from '../links.js';
import { pages } from '../table.js';

/** @typedef {import('../bodies.js').ConnectionBody} Connection */
/** @typedef {import('../table.js').Column<Connection>} Column */

/** Rows in one request. */
const PAGE = 25;

/**
 * Columns for connections.
 *
 * @param {('user' | 'gateway')[]} without columns that would be the same in all rows
 * @returns {Column[]}
 */
export function connectionColumns(without) {
  // On a phone only the page of a user has room for all columns.
  const minor = without.includes('user') ? 'bare' : 'hidden';
  /** @type {Column[]} */
  const columns = [
    { title: 'User', kind: 'wide', cell: ({ user = '' }) => link(['users', user], name(user)) },
    { title: 'Gateway or server', narrow: 'bare', cell: ({ gateway }) => sessionLink(gateway) },
    { title: 'Connection', kind: 'line', narrow: minor, cell: ({ id }) => id },
    { title: 'Device', narrow: 'bare', cell: ({ device }) => device !== null && name(device) },
    { title: 'Address', kind: 'line', narrow: minor, cell: ({ remote }) => remote },
    { title: 'Connected', kind: 'line', narrow: 'bare', cell: ({ connected_at: at }) => time(at) },
  ];
  return columns.filter(({ title }) => !without.some((column) => title.toLowerCase().startsWith(column)));
}

/**
 * Button that closes one connection.
 *
 * @param {string} user
 * @param {Connection} connection
 */
export function disconnectButton(user, { id, device, gateway }) {
  const which = `the connection ${id} of ${short(user)} at ${plain(gateway)}${device === null ? '' : ` (${plain(device)})`}`;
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

/**
 * Connections that are read page by page.
 *
 * @param {{ gateway?: string, device?: string, search?: string }} filter empty values select all
 * @param {string} empty text without any connection
 * @param {AbortSignal} signal
 */
export function connectionList(filter, empty, signal) {
  const columns = connectionColumns(filter.gateway === undefined ? [] : ['gateway']);
  return pages({ caption: 'Connections', key: (row) => row.id, empty, columns }, signal, async (cursor) => {
    const query = new URLSearchParams({ ...filter, limit: String(PAGE), cursor });
    const { body } = /** @type {{ body: import('../bodies.js').ConnectionList }} */ (
      await cached(`v1/connections?${query}`, signal)
    );
    return { rows: body.connections, next: body.next_cursor };
  });
}

/** @type {import('../app.js').PageFunction} */
export function page({ query, signal }) {
  if (!reachesAll()) {
    const why = `${reach()} So this page has no list of all connections.`;
    return { title: 'Users', content: [exactForm(), h('p', { class: 'notice' }, why)] };
  }

  const search = query.get('search') ?? '';
  const device = query.get('device') ?? '';
  const start = h('input', { id: 'search', value: search, autocomplete: 'off', spellcheck: 'false' });
  const of = h('input', { id: 'device', value: device, autocomplete: 'off', spellcheck: 'false' });
  const fields = [field('User id begins with', start), field('Device', of)];
  const choose = h('form', { class: 'filters', onsubmit: filter }, fields, h('button', { class: 'main' }, 'Search'));

  /** @param {Event} event */
  function filter(event) {
    event.preventDefault();
    const wanted = { ...(start.value && { search: start.value }), ...(of.value && { device: of.value }) };
    location.hash = address(['users'], wanted);
  }

  const empty = search + device === '' ? 'Nobody is connected.' : 'No connection matches.';
  const exact = search !== '' && h('p', {}, link(['users', search], `Page of the user ${short(search)}`));
  return { title: 'Users', content: [choose, exact, connectionList({ search, device }, empty, signal)] };
}

/** Form that leads to the page of one user. */
function exactForm() {
  const user = h('input', { id: 'user', name: 'user', required: true, autocomplete: 'off', spellcheck: 'false' });

  /** @param {Event} event */
  function go(event) {
    event.preventDefault();
    location.hash = address(['users', user.value]);
  }

  const input = field('User id', user, 'Exactly as the clients send it');
  return h('form', { class: 'filters', onsubmit: go }, input, h('button', { class: 'main' }, 'Show'));
}
