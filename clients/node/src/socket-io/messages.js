/** Messages between the servers of Socket.IO, and their form as JSON. */

/** `event` of the pushes that carry them. The data of such a push is a list of messages. */
export const EVENT = 'socket.io';

/**
 * @typedef {string | number} Room
 * @typedef {string | number} QuestionId a number in the questions of 0.4.0
 * @typedef {[type: 'bytes' | 'date', ...path: (string | number)[]]} Special
 */

/**
 * @typedef {object} Message
 * @property {'emit' | 'join' | 'leave' | 'disconnect' | 'server' | 'sockets' | 'rooms' | 'count'
 *   | 'patterns' | 'answer' | 'ack' | 'part'} kind
 * @property {string} [nsp]
 * @property {Room[]} [rooms] the message concerns the sockets in one of these; none: all sockets
 * @property {Room[]} [except]
 * @property {{ volatile?: boolean, compress?: boolean }} [flags]
 * @property {any} [data]
 * @property {Special[]} [special] places in `data` of the values that JSON does not have
 * @property {[address: string, id: QuestionId]} [ask] sender of a question, and its ID
 * @property {QuestionId} [re] ID of the question that an `answer` or an `ack` belongs to
 * @property {string} [from] session that sends `patterns`, or that got the question of an answer
 * @property {boolean} [absent] whether the sender of an `answer` lacks the namespace
 * @property {[address: string, ...topics: string[]]} [joining] unconfirmed topics of the sender
 */

/**
 * Encodes a message. Bytes and dates survive only on the way to a client and back, as with Redis.
 * @param {Message} message
 */
export function encode(message) {
  if ((message.kind !== 'emit' && message.kind !== 'ack') || isPlain(message.data)) return JSON.stringify(message);
  /** @type {Special[]} */
  const special = [];
  return JSON.stringify({ ...message, data: plainCopy(message.data, [], special), special });
}

/**
 * Restores the bytes and dates of a parsed message.
 * @param {Message} message
 */
export function restore(message) {
  for (const [type, ...path] of message.special ?? []) {
    /** @type {[any, string | number]} */
    let [holder, key] = [message, 'data'];
    for (const next of path) {
      if (!Object.hasOwn(holder[key], next)) throw new TypeError('a message of another server is malformed');
      [holder, key] = [holder[key], next];
    }
    holder[key] = type === 'bytes' ? Buffer.from(holder[key], 'base64') : new Date(holder[key] ?? NaN);
  }
  return message;
}

/**
 * Whether the data of an `answer` has the form that its question expects.
 * @param {Message} question
 * @param {Message} answer
 */
export function fits({ kind }, { data, absent }) {
  if (absent) return kind !== 'patterns' && data === undefined;
  if (kind === 'emit') return Number.isSafeInteger(data) && data >= 0;
  if (kind === 'patterns') return isPatterns(data);
  if (kind === 'rooms') return Array.isArray(data);
  if (kind === 'sockets') return Array.isArray(data) && data.every((socket) => socket?.handshake instanceof Object);
  return true;
}

/** @param {unknown} data */
export function isPatterns(data) {
  return Array.isArray(data) && data.every((pattern) => typeof pattern === 'string');
}

/** @param {any} value */
function isPlain(value) {
  if (typeof value !== 'object' || value === null) return true;
  if (Array.isArray(value)) return value.every(isPlain);
  if (typeof value.toJSON === 'function' || bytesOf(value)) return false;
  for (const key in value) if (!isPlain(value[key])) return false;
  return true;
}

/**
 * @param {any} original
 * @param {(string | number)[]} path
 * @param {Special[]} special
 * @returns {unknown}
 */
function plainCopy(original, path, special) {
  const isOwnKind = original instanceof Date || original instanceof Buffer;
  const value = !isOwnKind && typeof original?.toJSON === 'function' ? original.toJSON() : original;
  if (typeof value !== 'object' || value === null) return value;
  const bytes = bytesOf(value);
  if (bytes || value instanceof Date) {
    special.push([bytes ? 'bytes' : 'date', ...path]);
    return bytes ? bytes.toString('base64') : value.getTime();
  }
  const copyOf = (/** @type {string | number} */ key) => {
    path.push(key);
    const copy = plainCopy(value[key], path, special);
    path.pop();
    return copy;
  };
  if (Array.isArray(value)) return Array.from(value, (_, index) => copyOf(index));
  const keys = Object.keys(value).filter((key) => typeof value[key] !== 'function');
  return Object.fromEntries(keys.map((key) => [key, copyOf(key)]));
}

/** @param {object} value */
function bytesOf(value) {
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  return value instanceof ArrayBuffer ? Buffer.from(value) : undefined;
}
