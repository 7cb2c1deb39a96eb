/** Reads of stored messages. */

/** Messages in one request. */
const PAGE = 1000;

/**
 * Start and length of a read. Without `since` and `last` it starts at the oldest message.
 * @typedef {object} MessageRange
 * @property {string} [since] only messages after this position; wins over `last`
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
 * @property {string} position `since` of the next read
 * @property {boolean} more whether messages follow after `position`
 * @property {boolean} recovered false if messages before `position` are missing
 */

/**
 * Joins the pages of a range.
 * @param {(parameters: MessageRange) => Promise<any>} readPage
 * @param {MessageRange} range
 * @returns {Promise<Messages>}
 */
export async function readMessages(readPage, { since, last, limit = Infinity }) {
  /** @type {MessageRange} */
  let start = since ? { since } : { last };
  const wanted = Math.min(limit, start.last || Infinity);

  const messages = [];
  let recovered = true;
  for (;;) {
    const page = await readPage({ ...start, limit: Math.min(PAGE, wanted - messages.length) });
    messages.push(...page.messages.map(messageOf));
    recovered &&= page.recovered;

    const { position, more } = page;
    if (!more || messages.length >= wanted) return { messages, position, more, recovered };
    start = { since: position };
  }
}

/**
 * @param {any} body
 * @returns {StoredMessage}
 */
function messageOf({ id, position, at, event, data, data_b64: base64, devices = [] }) {
  return { id, position, at, event, data: base64 === undefined ? data : Buffer.from(base64, 'base64'), devices };
}
