/** Reads of stored messages. */

/** Messages in one request. */
const PAGE = 1000;

/**
 * Start and length of a read. Without `since`, `before` and `last` it starts at the oldest message.
 * @typedef {object} MessageRange
 * @property {string} [since] only messages after this position, or in an inbox after `'confirmed'`;
 *   wins over `last`
 * @property {string} [before] only the newest messages before the one with this position or ID;
 *   excludes `since`
 * @property {number} [last] only this many newest messages; 0 gives the current position
 * @property {number} [limit] maximum number of messages; default: all
 */

/**
 * @typedef {object} StoredMessage
 * @property {string} id
 * @property {string} position
 * @property {string} at time in RFC 3339
 * @property {string | undefined} event
 * @property {unknown} data any JSON value, or a `Buffer`
 * @property {string[]} devices devices that get the message; empty: all
 */

/**
 * @typedef {object} Messages
 * @property {StoredMessage[]} messages oldest first
 * @property {string} position `since` of the next read, or its `before` if this read had one
 * @property {boolean} more whether the stream goes on beyond `position`
 * @property {boolean} recovered false if messages between the start and `position` are missing
 */

/**
 * @typedef {object} InboxState
 * @property {string} confirmed position up to which all messages are confirmed
 * @property {number} unconfirmed number of retained messages after that position
 */

/**
 * Joins the pages of a range.
 * @param {(parameters: MessageRange) => Promise<any>} readPage
 * @param {MessageRange} range
 * @returns {Promise<Messages & Partial<InboxState>>}
 */
export async function readMessages(readPage, { since, before, last, limit = Infinity }) {
  /** @type {MessageRange} */
  let start = since ? { since } : { last };
  if (before) start.before = before;
  const wanted = Math.min(limit, start.last || Infinity);

  /** @type {StoredMessage[]} */
  const messages = [];
  let recovered = true;
  for (;;) {
    const page = await readPage({ ...start, limit: Math.min(PAGE, wanted - messages.length) });
    messages.splice(before ? 0 : messages.length, 0, ...page.messages.map(messageOf));
    recovered &&= page.recovered;

    const { position, more } = page;
    if (!more || messages.length >= wanted) {
      return { messages, position, more, recovered, ...(page.confirmed && inboxStateOf(page)) };
    }
    start = before ? { before: position } : { since: position };
  }
}

/**
 * @param {any} body
 * @returns {InboxState}
 */
export function inboxStateOf({ confirmed, unconfirmed }) {
  return { confirmed, unconfirmed };
}

/**
 * @param {any} body
 * @returns {StoredMessage}
 */
function messageOf({ id, position, at, event, data, data_b64: base64, devices = [] }) {
  return { id, position, at, event, data: base64 === undefined ? data : Buffer.from(base64, 'base64'), devices };
}
