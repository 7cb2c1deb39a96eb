/** Banned users. */
import { cached } from '../api.js';
import { field, h, link, name, plain } from '../dom.js';
import { time } from '../format.js';
import { pages } from '../table.js';
import { askBan, unban } from './user.js';

/** @typedef {import('../bodies.js').BannedBody} Ban */

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const user = h('input', { id: 'user', required: true, autocomplete: 'off', spellcheck: 'false' });
  const form = h(
    'form',
    { class: 'filters', onsubmit: ban },
    field('User id', user),
    h('button', { class: 'main' }, 'Ban …'),
  );

  /** @param {Event} event */
  function ban(event) {
    event.preventDefault();
    void askBan(user.value, null);
  }

  const lift = (/** @type {Ban} */ row) =>
    h(
      'button',
      {
        type: 'button',
        'aria-label': `Lift the ban of ${plain(row.user)}`,
        onclick: () => void unban(row.user),
      },
      'Lift',
    );

  const bans = pages(
    {
      caption: 'Banned users',
      key: (row) => row.user,
      empty: 'Nobody is banned.',
      columns: [
        { title: 'User', kind: 'wide', cell: (row) => link(['users', row.user], name(row.user)) },
        { title: 'Until', cell: ({ until }) => (until === null ? 'no end' : time(until)) },
        { title: 'Reason', kind: 'wide', cell: ({ reason }) => (reason === null ? '–' : name(reason)) },
        { title: 'Action', kind: 'action', cell: lift },
      ],
    },
    signal,
    async (cursor) => {
      const query = new URLSearchParams({ limit: '100', ...(cursor && { cursor }) });
      const { body } = /** @type {{ body: { bans: Ban[], next_cursor: string | null } }} */ (
        await cached(`v1/bans?${query}`, signal)
      );
      return { rows: body.bans, next: body.next_cursor };
    },
  );

  return { title: 'Bans', content: [form, bans] };
}
