/** Topics with their subscribers, members and stored messages. */
import { can, reach, reachesAll } from '../access.js';
import { ApiError, cached, get, path } from '../api.js';
import { address, failure, field, fill, h, link, name } from '../dom.js';
import { count, listed, number } from '../format.js';
import { REFRESH_MS, repeat } from '../live.js';
import { messageSection } from '../messages.js';
import { pages, table } from '../table.js';

/** @typedef {{ topic: string, connections: number, gateways: number }} Topic */
/** @typedef {{ user: string, connection: string }} Member */

const LIMIT = 100;

/** @type {import('../app.js').PageFunction} */
export function page({ names: [topic], query, signal }) {
  if (topic !== undefined) {
    return one(topic, signal);
  }

  const exact = h('input', { id: 'topic', required: true, autocomplete: 'off', spellcheck: 'false' });
  const find = h(
    'form',
    { class: 'filters', onsubmit: go },
    field('Topic', exact),
    h('button', { class: 'main' }, 'Show'),
  );

  /** @param {Event} event */
  function go(event) {
    event.preventDefault();
    location.hash = address(['topics', exact.value]);
  }

  if (!reachesAll()) {
    return {
      title: 'Topics',
      content: [find, h('p', { class: 'notice' }, `${reach()} So this page has no list of all topics.`)],
    };
  }

  const prefix = query.get('prefix') ?? '';
  const begin = h('input', { id: 'prefix', value: prefix, autocomplete: 'off', spellcheck: 'false' });
  const filter = h(
    'form',
    { class: 'filters', onsubmit: choose },
    field('Topics begin with', begin),
    h('button', {}, 'Filter'),
  );

  /** @param {Event} event */
  function choose(event) {
    event.preventDefault();
    location.hash = address(['topics'], begin.value === '' ? {} : { prefix: begin.value });
  }

  const topics = table({
    caption: 'Topics',
    key: (/** @type {Topic} */ row) => row.topic,
    empty: prefix === '' ? 'Nobody subscribes to a topic.' : 'No topic begins like this.',
    columns: [
      { title: 'Topic', kind: 'wide', cell: (row) => link(['topics', row.topic], name(row.topic)) },
      { title: 'Subscribers', kind: 'number', cell: (row) => number(row.connections) },
      { title: 'Gateways and servers', kind: 'number', cell: (row) => number(row.gateways) },
    ],
  });
  const note = h('p', { class: 'facts' }, `Up to ${LIMIT} topics, those with the most subscribers first.`);

  const search = new URLSearchParams({ limit: String(LIMIT), prefix });
  topics.follow(signal, async () => {
    const { body } = /** @type {{ body: { topics: Topic[] } }} */ (await cached(`v1/topics?${search}`, signal));
    return body.topics;
  });

  return {
    title: 'Topics',
    content: [find, h('section', {}, h('h2', {}, 'Largest topics'), filter, note, topics.element)],
  };
}

/**
 * @param {string} topic
 * @param {AbortSignal} signal
 */
function one(topic, signal) {
  const facts = h('p', { class: 'facts', role: 'status' }, 'Counting …');
  const columns = [
    {
      title: 'User',
      kind: /** @type {const} */ ('wide'),
      cell: (/** @type {Member} */ row) => link(['users', row.user], name(row.user)),
    },
    { title: 'Connection', cell: (/** @type {Member} */ row) => row.connection },
  ];
  const subscribers = pages(
    { caption: 'Subscribers', key: (row) => row.connection, empty: 'Nobody subscribes to it.', columns },
    signal,
    async (cursor) => {
      const query = new URLSearchParams({ limit: '50', ...(cursor && { cursor }) });
      const { body } = /** @type {{ body: { members: Member[], next_cursor: string | null } }} */ (
        await cached(`${path`v1/topics/${topic}/members`}?${query}`, signal)
      );
      return { rows: body.members, next: body.next_cursor };
    },
  );

  void repeat(REFRESH_MS, signal, async () => fill(facts, await summary(topic, signal).catch(failure)));

  const push = can('push') && h('a', { class: 'button', href: address(['push'], { topic }) }, 'Push a test message');
  const messages = messageSection('topics', topic, signal);
  const buttons = h('div', { class: 'buttons' }, push);
  return { title: topic, content: [facts, buttons, subscribers, memberSection(topic, signal), messages] };
}

/**
 * @param {string} topic
 * @param {AbortSignal} signal
 */
async function summary(topic, signal) {
  const { body } = /** @type {{ body: { connections: number, gateways: string[], at_least: boolean } }} */ (
    await cached(path`v1/topics/${topic}`, signal)
  );
  const places = count(body.gateways.length, 'gateway or server', 'gateways or servers');
  return `${body.at_least ? 'At least ' : ''}${count(body.connections, 'subscriber')} at ${places}.`;
}

/**
 * Section with the members of a topic. It stays hidden if no member rule covers the topic.
 *
 * @param {string} topic
 * @param {AbortSignal} signal
 */
function memberSection(topic, signal) {
  const note = h('p', { class: 'facts' });
  const section = h('section', { hidden: true }, h('h2', {}, 'Members'), note);

  /** @param {string} cursor */
  async function read(cursor) {
    const query = new URLSearchParams({ limit: '50', ...(cursor && { cursor }) });
    try {
      /** @type {import('../bodies.js').TopicUsers} */
      const list = await get(`${path`v1/topics/${topic}/users`}?${query}`, signal);
      section.hidden = false;
      note.textContent = list.complete
        ? `Users in this topic at revision ${list.revision}, also those in their grace.`
        : `This list is incomplete: it may lack members at ${listed(list.unknown)}.`;
      return { rows: list.users, next: list.next_cursor };
    } catch (error) {
      section.hidden = error instanceof ApiError && error.code === 'conflict';
      throw error;
    }
  }

  /** @type {import('../table.js').Column<string>[]} */
  const columns = [{ title: 'Member', kind: 'wide', cell: (user) => link(['users', user], name(user)) }];
  const empty = 'No member is listed.';
  section.append(pages({ caption: 'Members', key: (user) => user, empty, columns }, signal, read));
  return section;
}
