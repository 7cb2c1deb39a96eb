/** Messages between the servers of Socket.IO, and their forms as JSON and as a record. */
import { PART_BYTES } from './parts.js';
import { recordOf } from './records.js';

/** `event` of the pushes that carry them. Their data is a list of messages, or records. */
export const EVENT = 'socket.io';

/**
 * @typedef {string | number} Room
 * @typedef {string} QuestionId
 * @typedef {[type: 'bytes' | 'date', ...path: (string | number)[]]} Special
 * @typedef {[text: string, ...path: (string | number)[]]} OddNumber NaN or an infinity
 * @typedef {{ special: Special[], numbers?: OddNumber[], attachments?: Buffer[] }} Extras
 *   With `attachments`, the JSON has the length of bytes in their place, and otherwise their base64
 */

/**
 * @typedef {object} Message
 * @property {'emit' | 'join' | 'leave' | 'disconnect' | 'server' | 'sockets' | 'rooms' | 'count'
 *   | 'patterns' | 'answer' | 'ack' | 'part' | 'missed' | 'joining'} kind
 * @property {string} [nsp]
 * @property {Room[]} [rooms] the message concerns the sockets in one of these; none: all sockets
 * @property {Room[]} [except]
 * @property {{ volatile?: boolean, compress?: boolean }} [flags]
 * @property {any} [data]
 * @property {Special[]} [special] places in `data` of bytes and dates
 * @property {OddNumber[]} [numbers] places of the numbers that JSON does not have
 * @property {[address: string, id: QuestionId]} [ask] sender of a question, and its ID
 * @property {QuestionId} [re] ID of the question that an `answer` or an `ack` belongs to
 * @property {string} [from] session that sends `patterns`, or that got the question of an answer
 * @property {true} [records] in every message with patterns: the sender reads records
 * @property {boolean} [absent] whether the sender of an `answer` lacks the namespace
 * @property {[address: string, ...topics: string[]]} [joining] unconfirmed topics of the sender
 */

/**
 * Encodes a message. Bytes and dates survive only on the way to a client and back, as with Redis.
 * @param {Message} message
 * @param {boolean} [mayBeRecord] whether the way to the cluster carries bytes. A record needs no
 *   base64
 * @returns {string | Buffer}
 */
export function encode(message, mayBeRecord = false) {
  /** @type {Extras} */
  const extras = { special: [], attachments: mayBeRecord ? [] : undefined };
  const hasSpecial = (message.kind === 'emit' || message.kind === 'ack') && !isPlain(message.data);
  const data = hasSpecial ? plainCopy(message.data, [], extras) : undefined;
  const json = JSON.stringify(hasSpecial ? { ...message, data, special: extras.special, numbers: extras.numbers } : message);

  const { attachments } = extras;
  return attachments && (attachments.length > 0 || json.length > PART_BYTES) ? recordOf(json, attachments) : json;
}

/**
 * Rooms for a message. JSON would turn `undefined` and NaN into the room `null`, which can have
 * members. An object is no room at another server.
 * @param {Iterable<Room>} rooms
 */
export function listOf(rooms) {
  const list = [];
  for (const room of rooms) list.push(room === undefined || Number.isNaN(room) ? {} : room);
  return /** @type {Room[]} */ (list);
}

/**
 * Restores the bytes and dates of a parsed message.
 * @param {Message} message
 * @param {Buffer} [attached] bytes of its record
 */
export function restore(message, attached) {
  let taken = 0;
  const bytesFor = (/** @type {any} */ value) => {
    if (!attached) return Buffer.from(value, 'base64');

    const start = taken;
    taken += value;
    return attached.subarray(start, taken);
  };

  for (const [type, ...path] of message.special ?? []) {
    replaceAt(message, path, type === 'bytes' ? bytesFor : (time) => new Date(time ?? NaN));
  }
  for (const [text, ...path] of message.numbers ?? []) replaceAt(message, path, () => Number(text));
  return message;
}

/**
 * @param {Message} message
 * @param {(string | number)[]} path in its `data`
 * @param {(value: any) => unknown} replace
 */
function replaceAt(message, path, replace) {
  /** @type {any} */
  let holder = message;
  /** @type {string | number} */
  let key = 'data';
  for (const next of path) {
    if (!Object.hasOwn(holder[key], next)) throw new TypeError('a message of another server is malformed');
    holder = holder[key];
    key = next;
  }

  holder[key] = replace(holder[key]);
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
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object' || value === null) return true;
  if (Array.isArray(value)) return value.every(isPlain);
  if (typeof value.toJSON === 'function' || bytesOf(value)) return false;
  for (const key in value) {
    if (!isPlain(value[key])) return false;
  }
  return true;
}

/**
 * @param {any} original
 * @param {(string | number)[]} path
 * @param {Extras} extras
 * @returns {unknown}
 */
function plainCopy(original, path, extras) {
  const isOwnKind = original instanceof Date || original instanceof Buffer;
  const value = !isOwnKind && typeof original?.toJSON === 'function' ? original.toJSON() : original;
  if (typeof value === 'number' && !Number.isFinite(value)) {
    extras.numbers ??= [];
    extras.numbers.push([String(value), ...path]);
  }
  if (typeof value !== 'object' || value === null) return value;

  const bytes = bytesOf(value);
  if (bytes || value instanceof Date) {
    extras.special.push([bytes ? 'bytes' : 'date', ...path]);
    if (!bytes) return value.getTime();
    extras.attachments?.push(bytes);
    return extras.attachments ? bytes.length : bytes.toString('base64');
  }

  const copyOf = (/** @type {string | number} */ key) => {
    path.push(key);
    const copy = plainCopy(value[key], path, extras);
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
