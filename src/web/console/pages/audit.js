/** Audit log: who changed what. */
import { app as selected, cached } from '../api.js';
import { address, field, h, link, name } from '../dom.js';
import { time } from '../format.js';
import { mark } from '../marks.js';
import { pages } from '../table.js';

/** @typedef {import('../bodies.js').AuditEntry} Entry */

/** @type {import('../app.js').PageFunction} */
export function page({ query, signal }) {
  const keyName = query.get('key') ?? '';
  const userId = query.get('user') ?? '';
  const key = h('input', { id: 'key-name', value: keyName, autocomplete: 'off' });
  const user = h('input', { id: 'user', value: userId, autocomplete: 'off', spellcheck: 'false' });
  const filter = h(
    'form',
    { class: 'filters', onsubmit: apply },
    field('Name of the key', key),
    field('Affected user', user),
    h('button', {}, 'Filter'),
  );

  /** @param {Event} event */
  function apply(event) {
    event.preventDefault();
    location.hash = address(['audit'], {
      ...(key.value && { key: key.value }),
      ...(user.value && { user: user.value }),
    });
  }

  const log = pages(
    {
      caption: 'Audit log, the newest entries first',
      key: (row) => `${row.at} ${row.request_id}`,
      empty: 'There is no entry. A cluster without keys records actions only in the logs of its processes.',
      columns: [
        { title: 'Time', kind: 'line', cell: (row) => time(row.at) },
        { title: 'Key', cell: (row) => (row.key === null ? 'none' : name(row.key)) },
        { title: 'Action', kind: 'line', cell: (row) => row.action },
        { title: 'Target', kind: 'wide', cell: target },
        { title: 'Result', cell: ({ status }) => mark(status < 400 ? 'good' : 'bad', String(status)) },
        { title: 'From', kind: 'line', cell: (row) => row.from },
        { title: 'Process', cell: (row) => name(row.process) },
      ],
    },
    signal,
    async (cursor) => {
      const search = new URLSearchParams({
        limit: '100',
        ...(cursor && { cursor }),
        ...(keyName && { key: keyName }),
        ...(userId && { user: userId }),
      });
      const { body } = /** @type {{ body: { entries: Entry[], next_cursor: string | null } }} */ (
        await cached(`v1/audit?${search}`, signal)
      );
      return { rows: body.entries, next: body.next_cursor };
    },
  );

  return { title: 'Audit log', content: [filter, log] };
}

/** @param {Entry} entry */
function target({ action, app, target }) {
  if (app !== undefined && app !== selected.get()) {
    return name(`${app}/${target}`);
  }

  const [kind] = action.split('.');
  const page = kind === 'user' ? 'users' : kind === 'gateway' ? 'gateways' : null;
  return page === null ? name(target) : link([page, target], name(target));
}
