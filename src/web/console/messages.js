/** Stored messages of a user or a topic, as a section of its page. */
import { can } from './access.js';
import { ApiError, change, parseExactly, path, send } from './api.js';
import { confirm } from './confirm.js';
import { fill, h, name, plain, short } from './dom.js';
import { count, listed, time } from './format.js';
import { refreshNow } from './live.js';
import { table } from './table.js';

/** @typedef {import('./bodies.js').MessagePage} MessagePage */
/** @typedef {import('./bodies.js').StoredMessageBody} StoredMessage */

/** Newest messages that are shown at first, and further ones for each click. */
const STEP = 20;

/** Requests for one view. Each brings up to 1 MiB. */
const PAGES_MAX = 16;

/** Characters of a payload that are shown without a click. */
const PREVIEW = 120;

/** @type {import('./table.js').Column<StoredMessage>[]} */
const COLUMNS = [
  { title: 'Time', kind: 'line', cell: ({ at }) => time(at) },
  { title: 'Event', cell: ({ event }) => (event ? name(event) : '–') },
  { title: 'Data', kind: 'wide', cell: payload },
  { title: 'Devices', cell: ({ devices }) => (devices ? listed(devices.map(plain)) : 'all') },
  { title: 'Position', kind: 'line', cell: ({ position }) => position },
];

/**
 * Section with the newest messages. It stays hidden if no rule covers the name.
 *
 * @param {'users' | 'topics'} kind
 * @param {string} owner
 * @param {AbortSignal} signal
 */
export function messageSection(kind, owner, signal) {
  const route = path`v1/${kind}/${owner}/messages`;
  const seesPayloads = can('push');
  const note = h('p', { class: 'facts' });
  const messages = table({
    caption: 'Stored messages',
    key: (row) => row.position,
    empty: seesPayloads ? 'No message is stored.' : 'Messages need a key with both roles read and push.',
    columns: COLUMNS,
    limit: Infinity,
  });

  const older = h('button', { type: 'button', hidden: true, onclick: showOlder }, 'Show older');
  const ask = () => void remove(route, owner);
  const clear = can('control') && h('button', { type: 'button', onclick: ask }, 'Delete the messages …');
  const buttons = h('div', { class: 'buttons' }, older, clear);
  const section = h('section', { hidden: true }, h('h2', {}, 'Stored messages'), note, messages.element, buttons);
  let last = seesPayloads ? STEP : 0;

  function showOlder() {
    last += STEP;
    refreshNow();
  }

  messages.follow(signal, async () => {
    try {
      const wanted = last;
      const page = await newest(route, wanted, signal);
      older.hidden = page.more || page.messages.length < Math.max(wanted, 1);
      fill(note, summary(page));
      section.hidden = false;
      return page.messages.toReversed();
    } catch (error) {
      section.hidden = error instanceof ApiError && error.status === 409;
      throw error;
    }
  });
  return section;
}

/**
 * Newest messages, joined from pages.
 *
 * @param {string} route
 * @param {number} last
 * @param {AbortSignal} signal
 */
async function newest(route, last, signal) {
  let all = await read(`${route}?last=${last}`, signal);
  for (let pages = 1; all.more && pages < PAGES_MAX; pages += 1) {
    const next = await read(`${route}?since=${all.position}`, signal);
    all = { ...next, messages: [...all.messages, ...next.messages], recovered: all.recovered && next.recovered };
  }
  return all;
}

/**
 * Reads a page.
 *
 * @param {string} target
 * @param {AbortSignal} signal
 * @returns {Promise<MessagePage>}
 */
async function read(target, signal) {
  return parseExactly(await (await send('GET', target, { signal })).text());
}

/** @param {MessagePage} page */
function summary({ position, more, recovered }) {
  return [
    more ? `The messages after position ${position} are too large for this page.` : `Latest position: ${position}.`,
    !recovered && ' The stream has a gap here: the store may have lost messages.',
  ];
}

/** @param {StoredMessage} message */
function payload({ data, data_b64: base64 }) {
  const text = base64 === undefined ? JSON.stringify(data) : `base64: ${base64}`;
  const code = (/** @type {string} */ part) => h('code', { class: 'payload' }, plain(part));
  if (text.length <= PREVIEW) {
    return code(text);
  }
  return h('details', {}, h('summary', {}, code(`${text.slice(0, PREVIEW).toWellFormed()}…`)), code(text));
}

/**
 * @param {string} route
 * @param {string} owner
 */
function remove(route, owner) {
  return confirm({
    title: `Delete the stored messages of ${short(owner)}?`,
    effect: ['Clients that have not received all of them are told of a gap. That can’t be undone.'],
    verb: 'Delete all messages',
    isHarmful: true,
    run: async () => `${count((await change('DELETE', route)).deleted, 'message')} deleted.`,
  });
}
