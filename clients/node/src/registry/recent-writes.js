/**
 * Memory of the pushes that their senders may repeat, so that each is written once. It holds numbers
 * only: an object for each push would cost the garbage collector more than the write costs.
 */
import { boundedJson } from '../bun.js';

/** @import { Message, Outcome, Receipt } from './deliveries.js' */

/** Least number of remembered writes, as in the gateways of Switchboard. */
const WRITES_MAX = 65_536;

/** Slots of a table, which is at most half full. */
const SLOTS = 2 * WRITES_MAX;

/** Numbers in a slot: the two halves of a key, and the fingerprint. */
const WIDTH = 3;

/** Usual outcome, which takes no further memory. @type {Receipt} */
export const WRITTEN = { status: 'written' };

/** Hash table with linear probing. A free slot has the fingerprint 0. */
class Table {
  numbers = new Int32Array(SLOTS * WIDTH);
  /** Outcomes other than `WRITTEN`, by index. @type {Map<number, Outcome>} */
  outcomes = new Map();
  count = 0;
  /** IDs of the first and the last push. */
  firstId = '';
  lastId = '';

  /**
   * Index of the slot that has this key, or else of the free one for it.
   * @param {number} high
   * @param {number} low
   */
  find(high, low) {
    for (let slot = Math.imul(high ^ low, 0x9e3779b1) >>> 15; ; slot++) {
      const at = (slot % SLOTS) * WIDTH;
      if (!this.numbers[at + 2] || (this.numbers[at] === high && this.numbers[at + 1] === low)) return at;
    }
  }
}

export class RecentWrites {
  /** The newest first. @type {Table[]} */
  #tables = [];
  #id = '';
  /** Hash of that ID in 64 bits. Two pushes with the same one would be refused, not lost. */
  #high = 0;
  #low = 0;

  /**
   * Writes a message to a socket, unless that has happened before.
   * @param {string} id of the push
   * @param {number} fingerprint of the message
   * @param {number} serial of the socket
   * @param {() => Outcome} write
   * @returns {Outcome}
   */
  once(id, fingerprint, serial, write) {
    if (id !== this.#id) {
      this.#id = id;
      this.#high = mix(1, id, 0x5bd1e995);
      this.#low = mix(2, id, 0x2c1b3c6d);
    }

    const high = this.#high;
    const low = this.#low ^ serial;
    for (const table of this.#tables) {
      const at = table.find(high, low);
      const earlier = table.numbers[at + 2];
      if (earlier) return earlier === fingerprint ? (table.outcomes.get(at) ?? WRITTEN) : { status: 'refused' };
    }

    const table = this.#tableWithRoom();
    const at = table.find(high, low);
    const outcome = write();

    table.numbers[at] = high;
    table.numbers[at + 1] = low;
    table.numbers[at + 2] = fingerprint;
    if (table.count === 0) table.firstId = id;
    table.count++;
    table.lastId = id;
    if (outcome !== WRITTEN) table.outcomes.set(at, outcome);
    return outcome;
  }

  #tableWithRoom() {
    const tables = this.#tables;
    const newest = tables[0];
    if (newest && newest.count < WRITES_MAX) return newest;

    // A broadcast that began in older tables stays whole.
    while (tables.length > 1 && tables.at(-1)?.lastId !== newest?.firstId) tables.pop();

    const table = new Table();
    tables.unshift(table);
    return table;
  }
}

/**
 * Checksum that exposes a key which a sender has used for two messages by mistake. It is never 0.
 * @param {Message} message
 */
export function fingerprintOf({ event = '', data }) {
  const isText = typeof data === 'string';
  const payload = data instanceof Buffer ? data.toString('latin1') : isText ? data : textOf(data);
  return mix(mix(Number(isText), event, 0x5bd1e995) ^ 1, payload ?? '', 0x5bd1e995) | 1;
}

/**
 * `JSON.parse` takes any depth, and `JSON.stringify` a few thousand levels. Beyond that, the ID of
 * the push alone stands for its data.
 * @param {unknown} data
 */
function textOf(data) {
  try {
    return boundedJson(data);
  } catch {
    return '';
  }
}

/**
 * @param {number} sum
 * @param {string} text
 * @param {number} factor odd
 */
function mix(sum, text, factor) {
  for (let index = 0; index < text.length; index++) {
    sum = Math.imul(sum ^ text.charCodeAt(index), factor);
    sum ^= sum >>> 15;
  }
  return sum;
}
