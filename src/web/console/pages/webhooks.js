/** Webhooks with their failures and dead letters. */
import { cached, get, path } from '../api.js';
import { failure, fill, h, name } from '../dom.js';
import { ago, number, time } from '../format.js';
import { mark } from '../marks.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Webhook} Webhook */
/** @typedef {{ event: object, at: string, attempts: number, error: string }} Letter */

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const letters = h('section', { 'aria-live': 'polite' });
  const webhooks = table({
    caption: 'Webhooks',
    key: (/** @type {Webhook} */ row) => row.id,
    empty: 'There is no webhook.',
    columns: [
      { title: 'Webhook', cell: (row) => row.id },
      { title: 'State', cell: state },
      { title: 'URL', kind: 'wide', cell: (row) => name(row.url) },
      { title: 'Delivered', kind: 'number', cell: (row) => number(row.delivered) },
      { title: 'Dead letters', kind: 'number', cell: (row) => (row.dead === 0 ? '0' : deadButton(row)) },
    ],
  });

  /** @param {Webhook} row */
  function deadButton({ id, dead }) {
    const show = async () => {
      try {
        const body = /** @type {{ letters: Letter[] }} */ (await get(path`v1/webhooks/${id}/dead`, signal));
        fill(letters, h('h2', {}, `Dead letters of ${id}`), letterTable(body.letters));
      } catch (error) {
        fill(letters, failure(error));
      }
    };
    return h(
      'button',
      { type: 'button', onclick: () => void show(), 'aria-label': `Show ${dead} dead letters of ${id}` },
      number(dead),
    );
  }

  cached('v1/webhooks', signal)
    .then(({ body }) => webhooks.show(/** @type {{ webhooks: Webhook[] }} */ (body).webhooks))
    .catch((error) => signal.aborted || webhooks.fail(error));
  return { title: 'Webhooks', content: [webhooks.element, letters] };
}

/** @param {Webhook} webhook */
function state({ failing, ended }) {
  if (failing === null) {
    return mark('good', 'delivering');
  }
  const text = ended ? 'ended by its receiver' : `failing since ${ago(failing.since)}`.replace(' ago', '');
  return [mark('bad', text), h('br'), name(failing.error)];
}

/** @param {Letter[]} rows */
function letterTable(rows) {
  const letters = table({
    caption: 'Dead letters',
    key: (/** @type {Letter} */ row) => JSON.stringify(row.event),
    empty: 'There is none.',
    columns: [
      { title: 'Time', cell: (row) => time(row.at) },
      { title: 'Error', kind: 'wide', cell: (row) => name(row.error) },
      { title: 'Event', kind: 'wide', cell: (row) => h('code', {}, name(JSON.stringify(row.event))) },
    ],
  });
  letters.show(rows);
  return letters.element;
}
