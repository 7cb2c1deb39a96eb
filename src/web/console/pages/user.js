/** One user: connections, topics, stored messages, ban, history, and what can be done. */
import { can, reachesAll } from '../access.js';
import { cached, change, exact, get, path } from '../api.js';
import { confirm } from '../confirm.js';
import { address, failure, field, fill, h, link, name, plain, short } from '../dom.js';
import { ago, count, listed, number, time } from '../format.js';
import { follow, repeat } from '../live.js';
import { mark } from '../marks.js';
import { messageSection } from '../messages.js';
import { table } from '../table.js';
import { changeColumns } from './changes.js';
import { connectionColumns, connectionList, disconnectButton } from './users.js';

/** @typedef {import('../bodies.js').Ban} Ban */
/** @typedef {import('../bodies.js').Change} Change */
/** @typedef {import('../bodies.js').Connection} Connection */
/** @typedef {import('../bodies.js').User} User */
/** @typedef {import('../bodies.js').UserTopics} UserTopics */

/** Events that are shown. */
const HISTORY = 200;

/** Time in which several changes cause one refresh. */
const TOGETHER_MS = 200;

/** Time between two reads of the topics. The stream of changes has no subscriptions of users. */
const TOPICS_MS = 3000;

/** @type {import('../app.js').PageFunction} */
export function page({ names: [user = ''], signal }) {
  const state = h('div', { class: 'state', role: 'status' }, 'Looking …');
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
  const topics = topicSection(user, signal);
  const similar = h('section', { hidden: true });

  /** Number of connections now, for listeners that stay. */
  let open = 0;

  async function refresh() {
    try {
      const { body, isExact } = /** @type {{ body: User, isExact: boolean }} */ (
        await exact(path`v1/users/${user}`, signal)
      );
      const ban = await banOf(user, signal);

      open = body.connections.length;
      fill(state, summary(body, isExact, ban));
      fill(
        actions,
        buttons(user, () => open, ban, refresh),
      );
      connections.show(body.connections);

      served.hidden = !body.online;
      topics.hidden = !body.online;
      similar.hidden = body.online || !reachesAll();
      if (!similar.hidden && !similar.hasChildNodes()) {
        const { element } = connectionList({ search: user }, 'There is none.', signal);
        similar.append(h('h2', {}, 'Online users whose ids begin like this'), element);
      }

      const { events } = /** @type {{ events: Change[] }} */ (
        await get(path`v1/users/${user}/history?consistency=cached`, signal)
      );
      history.show(events.toReversed().slice(0, HISTORY));
    } catch (error) {
      if (!signal.aborted) {
        fill(state, failure(error));
        connections.show([]);
        history.show([]);
      }
    }
  }

  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let soon;
  void refresh();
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
  return { title: user, content: [state, actions, served, topics, messages, similar, past] };
}

/**
 * Section with the topics of a user, which stays current.
 *
 * @param {string} user
 * @param {AbortSignal} signal
 */
function topicSection(user, signal) {
  const note = h('p', { class: 'facts' });
  const topics = table({
    caption: 'Topics',
    key: (/** @type {UserTopics['topics'][number]} */ row) => row.topic,
    empty: 'No subscription.',
    columns: [
      { title: 'Topic', kind: 'wide', cell: ({ topic }) => link(['topics', topic], name(topic)) },
      { title: 'Connections', kind: 'number', cell: ({ connections }) => number(connections) },
    ],
  });

  void repeat(TOPICS_MS, signal, async () => {
    try {
      const { body } = /** @type {{ body: UserTopics }} */ (await cached(path`v1/users/${user}/topics`, signal));
      const isWhole = body.unknown.length === 0;
      topics.show(body.topics, isWhole ? undefined : 'No subscription is known.');
      const why = 'Gateways that are silent, of an earlier release, or custom without a stream don’t name them.';
      fill(note, !isWhole && `Topics at ${listed(body.unknown.map(plain))} are missing. ${why}`);
    } catch (error) {
      if (!signal.aborted) {
        topics.fail(error);
      }
    }
  });

  return h('section', {}, h('h2', {}, 'Topics'), note, topics.element);
}

/**
 * @param {User} user
 * @param {boolean} isExact
 * @param {Ban | null} ban
 */
function summary({ online, connections, last_seen: seen }, isExact, ban) {
  const banned =
    ban &&
    h(
      'p',
      {},
      mark('bad', 'banned'),
      ' until ',
      ban.until === null ? 'the ban is lifted' : time(ban.until),
      ban.reason !== null && [': ', name(ban.reason)],
    );

  const last = seen === null ? '' : `, last connected ${ago(seen)}`;
  const now = online
    ? mark('good', `online with ${count(connections.length, 'connection')}`)
    : mark('warn', `offline${last}`);
  const old =
    'This is the last known state: the directory has no majority now. Start the silent directory nodes again.';
  return [h('p', {}, now), banned, !isExact && h('p', { class: 'notice' }, old)];
}

/**
 * Ban of a user, if the key may know it.
 *
 * @param {string} user
 * @param {AbortSignal} signal
 * @returns {Promise<Ban | null>}
 */
async function banOf(user, signal) {
  if (!can('control') || !reachesAll()) {
    return null;
  }

  const list = `v1/bans?${new URLSearchParams({ user })}`;
  const { body } = /** @type {{ body: { bans: Ban[] } }} */ (
    await exact(list, signal).catch(() => ({ body: { bans: [] } }))
  );
  return body.bans.find((ban) => ban.user === user) ?? null;
}

/**
 * @param {string} user
 * @param {() => number} open current number of connections
 * @param {Ban | null} ban
 * @param {() => Promise<void>} refresh
 */
function buttons(user, open, ban, refresh) {
  const after = async (/** @type {Promise<boolean>} */ done) => {
    if (await done) {
      await refresh();
    }
  };
  /** @type {(label: string, ask: () => Promise<boolean>) => HTMLElement} */
  const button = (label, ask) => h('button', { type: 'button', onclick: () => after(ask()) }, label);

  const push = can('push') && h('a', { class: 'button', href: address(['push'], { user }) }, 'Push a test message');
  const call = can('push') && h('a', { class: 'button', href: address(['call'], { user }) }, 'Call the client');
  if (!can('control')) {
    return [push, call];
  }
  return [
    push,
    call,
    open() > 0 && button('Disconnect …', () => disconnect(user, open())),
    button('Log out …', () => logOut(user, open())),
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
  return pending.length === 0 ? '' : `, ${pending.length} of them not yet, because their gateways do not answer`;
}

/**
 * @param {string} user
 * @param {number} connections
 */
function logOut(user, connections) {
  return confirm({
    title: `Log out ${short(user)}?`,
    effect: [
      `All tokens issued until now become invalid, and connections with such a token are closed (${connections} now). The user has to sign in again.`,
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
