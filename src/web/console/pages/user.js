/** One user: state, connections, topics, stored messages, history, and what can be done. */
import { can, reachesAll } from '../access.js';
import { cached, change, exact, get, path } from '../api.js';
import { confirm } from '../confirm.js';
import { address, failure, field, fill, h, link, name, short } from '../dom.js';
import { count, number } from '../format.js';
import { REFRESH_MS, follow, repeat } from '../live.js';
import { messageSection } from '../messages.js';
import { table } from '../table.js';
import { changeColumns } from './changes.js';
import { userState } from './user-state.js';
import { connectionColumns, connectionList, disconnectButton } from './users.js';

/** @typedef {import('../bodies.js').BannedBody} Ban */
/** @typedef {import('../bodies.js').Event} Change */
/** @typedef {import('../bodies.js').ConnectionBody} Connection */
/** @typedef {import('../bodies.js').UserBody} User */
/** @typedef {import('../bodies.js').UserDiagnosis} UserDiagnosis */
/** @typedef {import('../bodies.js').HistoryBody} UserHistory */
/** @typedef {import('../bodies.js').UserTopics} UserTopics */

/** Events that are shown. */
const HISTORY = 200;

/** Time in which several changes cause one refresh. */
const TOGETHER_MS = 200;

const NOT_KNOWN = 'Not known.';

/** @type {import('../app.js').PageFunction} */
export function page({ names: [user = ''], signal }) {
  const state = h('div', { class: 'state' }, 'Looking …');
  const actions = h('div', { class: 'buttons' });
  const act = {
    title: 'Action',
    kind: /** @type {const} */ ('action'),
    cell: (/** @type {Connection} */ row) => disconnectButton(user, row),
  };
  const connections = table({
    caption: 'Connections',
    key: (/** @type {Connection} */ row) => row.id,
    empty: 'No connection.',
    columns: [...connectionColumns(['user']), ...(can('control') ? [act] : [])],
  });
  const history = table({
    caption: 'History',
    key: (/** @type {Change} */ row) => `${row.revision}.${row.n}`,
    empty: 'The directory remembers no event of this user. Events are kept in memory for a limited time.',
    columns: changeColumns(['user']),
  });

  const served = h('section', {}, h('h2', {}, 'Connections'), connections.element);
  const topics = topicSection();
  const similar = h('section', { hidden: true });

  /** Number of connections now, for listeners that stay. */
  let open = 0;

  /** Numbers of the latest read, and of the one that is shown. Reads can overtake each other. */
  let begun = 0;
  let shown = 0;

  async function refresh() {
    begun += 1;
    const own = begun;

    try {
      const { body, isExact } = /** @type {{ body: User, isExact: boolean }} */ (
        await exact(path`v1/users/${user}`, signal)
      );
      /** @type {[UserDiagnosis, UserHistory | null, UserTopics | null]} */
      const [diagnosis, past, subscribed] = await Promise.all([
        get(path`v1/users/${user}/diagnosis`, signal),
        ifKnown(path`v1/users/${user}/history`, signal),
        ifKnown(path`v1/users/${user}/topics`, signal),
      ]);
      if (own > shown) {
        shown = own;
        fill(state, userState(body, isExact, diagnosis));
        show(body, diagnosis.ban, past, subscribed);
      }
    } catch (error) {
      if (!signal.aborted) {
        fill(state, failure(error));
        connections.show([], NOT_KNOWN);
        history.show([], NOT_KNOWN);
      }
    }
  }

  /**
   * @param {User} body
   * @param {Ban | null} ban
   * @param {UserHistory | null} past
   * @param {UserTopics | null} subscribed
   */
  function show(body, ban, past, subscribed) {
    open = body.connections.length;
    fill(
      actions,
      buttons(user, () => open, ban),
    );
    connections.show(body.connections);
    topics.show(subscribed);
    history.show(past ? historyRows(past) : [], past ? undefined : NOT_KNOWN);

    served.hidden = !body.online;
    // An offline user stays a member for the grace.
    topics.element.hidden = !body.online && !subscribed?.topics.length;
    similar.hidden = body.online || !reachesAll();
    if (!similar.hidden && !similar.hasChildNodes()) {
      const element = connectionList({ search: user }, 'There is none.', signal);
      similar.append(h('h2', {}, 'Online users whose ids begin like this'), element);
    }
  }

  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let soon;
  void repeat(REFRESH_MS, signal, refresh);
  void follow({ user }, signal, {
    onChange: ({ type }) => {
      if (type !== 'progress') {
        clearTimeout(soon);
        soon = setTimeout(() => void refresh(), TOGETHER_MS);
      }
    },
  });

  const past = h('section', {}, h('h2', {}, 'History'), history.element);
  const messages = messageSection('users', user, signal);
  return { title: user, content: [state, actions, served, topics.element, messages, similar, past] };
}

/**
 * Body of an answer from memory, or `null`. The diagnosis says why a fact can't be read.
 *
 * @param {string} route
 * @param {AbortSignal} signal
 * @returns {Promise<any>}
 */
function ifKnown(route, signal) {
  return cached(route, signal).then(
    ({ body }) => body,
    () => null,
  );
}

/**
 * Latest events, the newest first. The last end of a connection gets its exact cause.
 *
 * @param {UserHistory} history
 * @returns {Change[]}
 */
function historyRows({ events, last_end: end }) {
  const latest = events.toReversed().slice(0, HISTORY);
  return latest.map((event) =>
    end && event.type === 'connection.closed' && event.connection === end.connection
      ? { ...event, cause: end.cause }
      : event,
  );
}

/** Section with the topics of a user. */
function topicSection() {
  const topics = table({
    caption: 'Topics',
    key: (/** @type {UserTopics['topics'][number]} */ row) => row.topic,
    empty: 'No subscription.',
    columns: [
      {
        title: 'Topic',
        kind: 'wide',
        cell: ({ topic, member }) => [link(['topics', topic], name(topic)), member && ' (member)'],
      },
      { title: 'Connections', kind: 'number', cell: ({ connections }) => number(connections) },
    ],
  });

  /** @param {UserTopics | null} found */
  function show(found) {
    topics.show(found?.topics ?? [], found?.unknown.length === 0 ? undefined : 'No subscription is known.');
  }

  return { element: h('section', {}, h('h2', {}, 'Topics'), topics.element), show };
}

/**
 * @param {string} user
 * @param {() => number} open current number of connections
 * @param {Ban | null} ban
 */
function buttons(user, open, ban) {
  /** @type {(label: string, ask: () => Promise<boolean>) => HTMLElement} */
  const button = (label, ask) => h('button', { type: 'button', onclick: () => void ask() }, label);

  const push = can('push') && h('a', { class: 'button', href: address(['push'], { user }) }, 'Push a test message');
  const call = can('push') && h('a', { class: 'button', href: address(['call'], { user }) }, 'Call the client');
  if (!can('control')) {
    return [push, call];
  }
  return [
    push,
    call,
    open() > 0 && button('Disconnect …', () => disconnect(user, open())),
    button('Log out …', () => logOut(user)),
    ban ? button('Lift the ban …', () => unban(user)) : button('Ban …', () => askBan(user, open())),
  ];
}

/**
 * @param {string} user
 * @param {number} connections
 */
function disconnect(user, connections) {
  const reason = h('input', { id: 'reason', name: 'reason', maxlength: 123 });
  return confirm({
    title: `Disconnect ${short(user)}?`,
    effect: [
      `This closes ${count(connections, 'connection')}. The clients are told not to connect again by themselves, but can.`,
    ],
    verb: `Disconnect ${count(connections, 'connection')}`,
    isHarmful: true,
    fields: [field('Reason for the client (optional)', reason)],
    run: async (form) => {
      const { disconnected, pending } = await change('POST', path`v1/users/${user}/disconnect`, {
        reason: String(form.get('reason')),
      });
      return `${count(disconnected, 'connection')} closed${pendingText(pending)}.`;
    },
  });
}

/** @param {string[]} pending */
export function pendingText(pending) {
  return pending.length === 0 ? '' : `, ${pending.length} of them not yet, because their gateways or servers do not answer`;
}

/** @param {string} user */
function logOut(user) {
  return confirm({
    title: `Log out ${short(user)}?`,
    effect: [
      'All tokens issued until now become invalid, and gateways close the connections with such a token. ' +
        'Your own servers check no such tokens, so disconnect the user there, too.',
    ],
    verb: 'Log out',
    isHarmful: true,
    run: async () => {
      await change('POST', path`v1/users/${user}/logout`, {});
      return `The tokens of ${short(user)} are invalid.`;
    },
  });
}

/**
 * Asks for the ban of a user.
 *
 * @param {string} user
 * @param {number | null} connections `null` if not known
 */
export function askBan(user, connections) {
  const reason = h('input', { id: 'reason', name: 'reason' });
  const until = h('input', { id: 'until', name: 'until', type: 'datetime-local' });
  const closed = connections === null ? 'all connections of the user' : count(connections, 'connection');

  return confirm({
    title: `Ban ${short(user)}?`,
    effect: [`This closes ${closed}, and refuses new ones.`],
    verb: `Ban ${short(user)}`,
    isHarmful: true,
    fields: [
      field('Until (optional)', until, 'Your time zone; without a time the ban has no end'),
      field('Reason for the client (optional)', reason),
    ],
    run: async (form) => {
      const end = String(form.get('until'));
      const body = { reason: String(form.get('reason')), until: end === '' ? null : new Date(end).toISOString() };
      const { disconnected, pending } = await change('PUT', path`v1/bans/${user}`, body);
      return `${short(user)} is banned, ${count(disconnected, 'connection')} closed${pendingText(pending)}.`;
    },
  });
}

/** @param {string} user */
export function unban(user) {
  return confirm({
    title: `Lift the ban of ${short(user)}?`,
    effect: ['The user can connect again.'],
    verb: 'Lift the ban',
    run: async () => {
      await change('DELETE', path`v1/bans/${user}`);
      return `${short(user)} can connect again.`;
    },
  });
}
