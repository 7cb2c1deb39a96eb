/** Changes of the cluster as they happen. */
import { reach, reachesAll } from '../access.js';
import { address, field, fill, h, link, name, plain } from '../dom.js';
import { number, time } from '../format.js';
import { sessionLink } from '../links.js';
import { follow } from '../live.js';
import { isEndOfServer } from '../losses.js';
import { causeInWords } from '../servers.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Event} Change */
/** @typedef {import('../table.js').Column<Change>} Column */

/** Newest changes that are shown. */
const SHOWN = 200;

/** Changes in one second above which the page stops to read them. */
const RATE = 1000;

/** Time between two updates of the table. */
const DRAW_MS = 250;

/** Choices of event types. */
const KINDS = {
  all: '',
  'users online and offline': 'user.online,user.offline',
  connections: 'connection.opened,connection.closed',
  'gateways and servers': 'gateway.up,gateway.down,gateway.draining,gateway.undrained',
  topics: 'topic.joined,topic.left',
  'members of topics': 'member.joined,member.left,topic.occupied,topic.vacated',
  'unconfirmed messages': 'inbox.unconfirmed',
};

/**
 * Columns for changes.
 *
 * @param {'user'[]} [without]
 * @returns {Column[]}
 */
export function changeColumns(without = []) {
  /** @type {Column[]} */
  const columns = [
    { title: 'Time', kind: 'line', cell: ({ at }) => time(at) },
    { title: 'Change', narrow: 'bare', cell: changeInWords },
    {
      title: 'User',
      kind: 'wide',
      narrow: 'bare',
      cell: ({ user, topic }) => [
        user !== undefined && link(['users', user], name(user)),
        topic !== undefined && (user === undefined ? 'topic ' : ' in '),
        topic !== undefined && name(topic),
      ],
    },
    { title: 'Gateway or server', narrow: 'bare', cell: ({ gateway }) => gateway !== undefined && sessionLink(gateway) },
    { title: 'Connection', kind: 'line', narrow: 'hidden', cell: ({ connection }) => connection },
    { title: 'Revision', kind: 'number', narrow: 'hidden', cell: ({ revision }) => revision },
  ];
  return without.length === 0 ? columns : columns.filter(({ title }) => title !== 'User');
}

/**
 * Type of a change with its cause, which is more exact than its reason.
 *
 * @param {Change} change
 */
function changeInWords(change) {
  const { type, reason, cause, count } = change;
  if (count !== undefined) {
    return `${type} (${number(count)})`;
  }
  if (cause !== undefined) {
    return `${type} (${isEndOfServer(change) ? 'server: ' : ''}${causeInWords(cause)})`;
  }
  return reason === undefined ? type : `${type} (${plain(reason)})`;
}

/**
 * Gives the cause of a server's end to the connections that have ended with the server.
 *
 * @param {Change} change
 * @param {Change | undefined} end
 * @returns {Change}
 */
function withCause(change, end) {
  const isPart =
    change.type === 'connection.closed' && change.revision === end?.revision && change.gateway === end.gateway;
  return isPart && end.cause !== undefined ? { ...change, cause: end.cause } : change;
}

/** @type {import('../app.js').PageFunction} */
export function page({ query, signal }) {
  const prefix = query.get('prefix') ?? '';
  const kind = query.get('kind') ?? 'all';

  const status = h('p', { class: 'facts', role: 'status' }, 'Connecting …');
  const gap = h('p', { class: 'facts' });
  const changes = table({
    caption: 'Changes',
    key: (row) => `${row.revision}.${row.n}`,
    empty: 'No change has arrived since this page was opened.',
    columns: changeColumns(),
  });
  changes.show([]);

  const filters = filterForm(prefix, kind);
  if (!reachesAll() && prefix === '') {
    const why = `${reach()} Enter a prefix that all of these users have.`;
    return { title: 'Changes', content: [filters, h('p', { class: 'notice' }, why)] };
  }

  let stop = new AbortController();
  const pause = h('button', { type: 'button', onclick: () => (stop.signal.aborted ? resume() : halt('Paused.')) }, 'Pause');

  /** @type {Change[]} */
  let rows = [];
  /** @type {Change | undefined} */
  let lastServerEnd;
  let inSecond = { since: performance.now(), count: 0 };
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let drawing;

  /** @param {string} why */
  function halt(why) {
    stop.abort();
    fill(status, why);
    pause.textContent = 'Continue';
  }

  /** Goes on behind the last change. After a flood, that would only lead to the next pause. */
  function resume() {
    const from = inSecond.count > RATE ? Promise.resolve(filter) : position;
    stop = new AbortController();
    inSecond = { since: performance.now(), count: 0 };
    pause.textContent = 'Pause';

    const reading = AbortSignal.any([signal, stop.signal]);
    position = from.then((parameters) => follow(parameters, reading, reader));
  }

  function draw() {
    drawing = undefined;
    changes.show(rows);
  }

  /** @param {Change} change */
  function onChange(change) {
    if (isEndOfServer(change)) {
      lastServerEnd = change;
    }
    if (change.type !== 'progress') {
      rows = [withCause(change, lastServerEnd), ...rows.slice(0, SHOWN - 1)];
      inSecond.count += 1;
    }

    if (performance.now() - inSecond.since > 1000) {
      inSecond = { since: performance.now(), count: 0 };
    } else if (inSecond.count > RATE) {
      halt(`Paused: there are more than ${number(RATE)} changes per second. Choose fewer of them.`);
    }

    drawing ??= setTimeout(draw, DRAW_MS);
  }

  const types = KINDS[/** @type {keyof typeof KINDS} */ (kind)] ?? '';
  const onState = (/** @type {string | null} */ problem) =>
    fill(status, problem ?? 'Connected: new changes appear at the top.');
  const onGap = () => fill(gap, 'Some changes of the pause are no longer retained, and are missing here.');
  const reader = { onChange, onState, onGap };

  /** @type {Record<string, string>} */
  const filter = { ...(types && { types }), ...(prefix && { prefix }) };
  let position = follow(filter, AbortSignal.any([signal, stop.signal]), reader);

  const buttons = h('div', { class: 'buttons' }, pause, status);
  return { title: 'Changes', content: [filters, buttons, gap, changes.element] };
}

/**
 * @param {string} prefix
 * @param {string} kind
 */
function filterForm(prefix, kind) {
  const options = Object.keys(KINDS).map((value) => h('option', { value, selected: value === kind }, value));
  const type = h('select', { id: 'kind', name: 'kind' }, options);
  const users = h('input', { id: 'prefix', name: 'prefix', value: prefix, autocomplete: 'off', spellcheck: 'false' });
  return h(
    'form',
    { class: 'filters', onsubmit: apply },
    field('Changes of', type),
    field('User ids begin with', users),
    h('button', {}, 'Filter'),
  );

  /** @param {Event} event */
  function apply(event) {
    event.preventDefault();
    location.hash = address(['changes'], { kind: type.value, ...(users.value && { prefix: users.value }) });
  }
}
