/** Webhooks with their failures and dead letters. */
import { cached, change, get, path, withoutErrno } from '../api.js';
import { confirm } from '../confirm.js';
import { checkbox, field, h, name } from '../dom.js';
import { ago, number, time } from '../format.js';
import { mark } from '../marks.js';
import { secret } from '../secret.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').WebhookStatus} Webhook */
/** @typedef {{ event: object, at: string, attempts: number, error: string }} Letter */

/** Choices of events, with their types. */
const KINDS = {
  'users online and offline': 'user.online,user.offline',
  'connections and their metadata': 'connection.opened,connection.closed,meta.changed',
  'gateways and servers': 'gateway.up,gateway.down,gateway.draining,gateway.undrained',
  topics: 'topic.joined,topic.left',
  'members of topics': 'member.joined,member.left,topic.occupied,topic.vacated',
  'unconfirmed messages': 'inbox.unconfirmed',
};

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const letters = h('section', { 'aria-live': 'polite' });
  const made = h('div', { role: 'status' });
  /** Ends the reads of the dead letters that are shown. */
  let choosing = new AbortController();
  const webhooks = table({
    caption: 'Webhooks',
    key: (/** @type {Webhook} */ row) => row.id,
    empty: 'There is no webhook.',
    columns: [
      { title: 'Webhook', cell: (row) => (row.name ? [name(row.name), ` (${row.id})`] : row.id) },
      { title: 'State', narrow: 'bare', cell: state },
      { title: 'URL', kind: 'wide', cell: (row) => name(row.url) },
      { title: 'Delivered', kind: 'number', cell: (row) => number(row.delivered) },
      { title: 'Dead letters', kind: 'number', cell: (row) => (row.dead === 0 ? '0' : deadButton(row)) },
      { title: 'Action', kind: 'action', cell: removeButton },
    ],
  });

  /** @param {Webhook} row */
  function deadButton({ id, dead }) {
    function show() {
      choosing.abort();
      choosing = new AbortController();
      letters.replaceChildren(h('h2', {}, `Dead letters of ${id}`), letterTable(id, [signal, choosing.signal]));
    }
    return h(
      'button',
      { type: 'button', onclick: show, 'aria-label': `Show ${dead} dead letters of ${id}` },
      number(dead),
    );
  }

  /** @param {Webhook} row */
  function removeButton({ id }) {
    const ask = () => void remove(id);
    return h('button', { type: 'button', onclick: ask, 'aria-label': `Remove ${id}` }, 'Remove');
  }

  webhooks.follow(signal, async () => {
    const { body } = /** @type {{ body: { webhooks: Webhook[] } }} */ (await cached('v1/webhooks', signal));
    return body.webhooks;
  });

  const ask = () => void create((shown) => made.replaceChildren(shown));
  const add = h('button', { type: 'button', class: 'main', onclick: ask }, 'Create a webhook …');
  return { title: 'Webhooks', content: [add, made, webhooks.element, letters] };
}

/** @param {(secret: HTMLElement) => void} show */
function create(show) {
  const label = h('input', { id: 'name', name: 'name', autocomplete: 'off', spellcheck: 'false' });
  const url = h('input', { id: 'url', name: 'url', type: 'url', required: true, autocomplete: 'off' });
  const kinds = Object.entries(KINDS).map(([kind, value], at) =>
    checkbox({ id: `kind-${at}`, name: 'types', value, checked: at === 0 }, kind),
  );
  const prefix = h('input', { id: 'prefix', name: 'prefix', autocomplete: 'off', spellcheck: 'false' });
  const grace = h('input', { id: 'grace', name: 'grace', type: 'number', min: 0, max: 300, value: 0, required: true });

  return confirm({
    title: 'Create a webhook',
    effect: ['The leader posts the selected events to this URL from now on.'],
    verb: 'Create',
    fields: [
      field('URL', url),
      field('Name (optional)', label),
      h('fieldset', {}, h('legend', {}, 'Events'), kinds),
      field('User ids begin with (optional)', prefix),
      field('Seconds until a user counts as offline', grace, 'A user who returns earlier causes no event'),
    ],
    run: async (form) => {
      const types = form.getAll('types').flatMap((kind) => String(kind).split(','));
      if (types.length === 0) {
        throw new Error('Select at least one kind of events.');
      }

      const filter = { types, prefix: form.get('prefix') || null, offline_after_ms: 1000 * Number(form.get('grace')) };
      const made = await change('POST', 'v1/webhooks', { name: form.get('name') || null, url: form.get('url'), ...filter });
      show(secret(`The secret that signs the requests of ${made.id}`, made.secret));
      return null;
    },
  });
}

/** @param {string} id */
function remove(id) {
  return confirm({
    title: `Remove the webhook ${id}?`,
    effect: ['Its receiver gets no more events, and its dead letters are dropped. That can’t be undone.'],
    verb: 'Remove the webhook',
    isHarmful: true,
    run: async () => {
      await change('DELETE', path`v1/webhooks/${id}`);
      return `The webhook ${id} is removed.`;
    },
  });
}

/** @param {Webhook} webhook */
function state({ failing, ended, paused, delivered, dead }) {
  if (paused) {
    return mark('warn', 'paused since the restore');
  }
  if (failing === null && delivered === 0) {
    return dead === 0 ? 'nothing sent yet' : mark('bad', 'nothing accepted');
  }
  if (failing === null) {
    return mark('good', 'delivering');
  }

  const text = ended ? 'ended by its receiver' : `failing for ${ago(failing.since)}`.replace(' ago', '');
  return [mark('bad', text), h('br'), name(withoutErrno(failing.error))];
}

/**
 * @param {string} id
 * @param {AbortSignal[]} signals
 */
function letterTable(id, signals) {
  const signal = AbortSignal.any(signals);
  const letters = table({
    caption: 'Dead letters',
    key: (/** @type {Letter} */ row) => JSON.stringify(row.event),
    empty: 'There is none.',
    columns: [
      { title: 'Time', cell: (row) => time(row.at) },
      { title: 'Error', kind: 'wide', cell: (row) => name(withoutErrno(row.error)) },
      { title: 'Event', kind: 'wide', cell: (row) => h('code', {}, name(JSON.stringify(row.event))) },
    ],
  });
  letters.follow(signal, async () => {
    const body = /** @type {{ letters: Letter[] }} */ (await get(path`v1/webhooks/${id}/dead`, signal));
    return body.letters;
  });
  return letters.element;
}
