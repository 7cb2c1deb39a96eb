/** Answers to the queries of the cluster about the subscribers of topics. */

/**
 * @import { Log } from './log.js'
 * @import { Entry } from './registration.js'
 * @import { Session } from './session.js'
 * @import { Topics } from './topics.js'
 */

/** Size after which a page of members ends, well below the limit of a frame. */
const PAGE_BYTES_MAX = 2 ** 21;

/** @typedef {{ connections: string[], topics: string[], timeout_ms: number }} Subscription */

/**
 * @param {Session} session
 * @param {Log} log
 * @param {any} body
 * @param {AbortSignal} signal aborts when nobody waits for the answer
 * @returns {Promise<object>}
 */
export async function answerQuery(session, log, body, signal) {
  const { topics } = session;
  switch (body.query) {
    case 'counts':
      if (body.unlisted) return { counts: topics.countUnlisted(body.topics) };
      return { counts: body.topics.map((/** @type {string} */ name) => topics.count(name)) };
    case 'members':
      if (body.known === topics.version(body.topic)) await nextChange(topics, body.topic, body.timeout_ms ?? 0, signal);
      return members(topics, body);
    case 'topics':
      return { topics: largestTopics(session, body) };
    case 'subscribe':
    case 'unsubscribe': {
      const change = body.query === 'subscribe' ? subscribe : unsubscribe;
      const entries = /** @type {Subscription} */ (body).connections.map((id) => session.find(id));
      const results = await Promise.all(entries.map((entry) => (entry ? change(session, log, entry, body) : 'gone')));
      return { results, revision: session.revision };
    }
    default:
      return {};
  }
}

/**
 * @param {Topics} topics
 * @param {string} name
 * @param {number} timeoutMs
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function nextChange(topics, name, timeoutMs, signal) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      unwatch();
      resolve();
    };

    const timer = setTimeout(end, timeoutMs);
    const unwatch = topics.watch(name, end);
    signal.addEventListener('abort', end);
  });
}

/**
 * @param {Topics} topics
 * @param {{ topic: string, limit: number, after?: number }} query
 */
function members(topics, { topic, limit, after }) {
  const later = [...topics.members(topic)].filter(({ serial, anonymous }) => !anonymous && serial > (after ?? 0));
  later.sort((a, b) => a.serial - b.serial);

  const page = [];
  let bytes = 0;
  for (const { serial, fields } of later) {
    if (page.length >= limit || bytes > PAGE_BYTES_MAX) break;
    const member = { serial, user: fields.user, device: fields.device, meta: fields.meta };
    bytes += Buffer.byteLength(JSON.stringify(member));
    page.push(member);
  }

  return { members: page, more: later.length > page.length, count: topics.count(topic), version: topics.version(topic) };
}

/**
 * @param {Session} session
 * @param {{ prefix?: string, limit: number, connections?: string[] }} query
 */
function largestTopics(session, { prefix = '', limit, connections }) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  if (!connections) {
    for (const { name } of session.topics.all()) counts.set(name, session.topics.count(name));
  }
  for (const id of new Set(connections)) {
    for (const name of session.find(id)?.topics?.keys() ?? []) counts.set(name, (counts.get(name) ?? 0) + 1);
  }

  return [...counts]
    .filter(([name, count]) => count > 0 && name.startsWith(prefix))
    .sort(([a, countOfA], [b, countOfB]) => countOfB - countOfA || (a < b ? -1 : 1))
    .slice(0, limit);
}

/**
 * Joins all topics, or none.
 * @param {Session} session
 * @param {Log} log
 * @param {Entry} entry
 * @param {Subscription} query
 */
async function subscribe(session, log, entry, { topics, timeout_ms: timeoutMs }) {
  const added = topics.filter((name) => !entry.topics?.has(name));
  const memberships = topics.map((name) => session.join(entry, name));
  const current = () => memberships.filter((one) => entry.topics?.get(one.topic.name) === one);
  const isConfirmed = () =>
    current().every(({ topic }) => topic.state === 'joined' && session.members.isSettled(entry, topic.name));

  let isLate = false;
  const timer = setTimeout(() => {
    isLate = true;
    session.resume(entry);
  }, timeoutMs);
  const isOpen = await session.until(entry, () => isLate || isConfirmed());
  clearTimeout(timer);
  if (!isOpen) return 'gone';

  if (!isConfirmed() || memberships.some(({ refusal }) => refusal)) {
    for (const membership of current()) {
      membership.claims--;
      if (membership.claims === 0) session.leave(entry, membership.topic.name);
    }
    return 'refused';
  }

  for (const membership of memberships) membership.isAccepted = true;

  const begun = added.filter((name) => entry.topics?.has(name));
  if (begun.length > 0) log.guard(() => entry.client.subscriptionsChanged?.(begun, true));
  return 'done';
}

/**
 * @param {Session} session
 * @param {Log} log
 * @param {Entry} entry
 * @param {Subscription} query
 */
function unsubscribe(session, log, entry, { topics }) {
  /** @type {string[]} */
  const ended = [];
  for (const name of topics) {
    // An adapter leaves a room that is no subscription when it hears of the end.
    if (session.leave(entry, name) || isInRoom(entry, name)) ended.push(name);
  }

  if (ended.length > 0) log.guard(() => entry.client.subscriptionsChanged?.(ended, false));
  return 'done';
}

/**
 * @param {Entry} entry
 * @param {string} topic
 */
function isInRoom({ roomSource }, topic) {
  return roomSource?.roomTopics().includes(topic) && !roomSource.isOwnTopic(topic);
}
