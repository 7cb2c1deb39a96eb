/** Memory of the pushes that their senders may repeat, so that each is written once. */

/** @import { Message, Outcome } from './deliveries.js' */

/** Number of remembered writes, as in the gateways of Switchboard. */
const WRITES_MAX = 65_536;

/** @typedef {{ fingerprint: number, outcome: Outcome }} Write */

/**
 * Writes of one push. Most pushes have one receiver, which needs no map.
 * @typedef {Write & { id: string, serial: number, others: Map<number, Write> | undefined,
 *   next: Writes | undefined }} Writes `next` is the next younger push
 */

export class RecentWrites {
  /** @type {Map<string, Writes>} */
  #byId = new Map();
  /** @type {Writes | undefined} */
  #oldest;
  /** @type {Writes | undefined} */
  #newest;
  #count = 0;

  /**
   * Writes a message to a socket, unless that has happened before.
   * @param {string} id of the push
   * @param {number} fingerprint of the message
   * @param {number} serial of the socket
   * @param {() => Outcome} write
   * @returns {Outcome}
   */
  once(id, fingerprint, serial, write) {
    const writes = this.#byId.get(id);
    const earlier = writes?.serial === serial ? writes : writes?.others?.get(serial);
    if (earlier) return earlier.fingerprint === fingerprint ? earlier.outcome : { status: 'refused' };
    const outcome = write();
    this.#count++;
    if (writes) (writes.others ??= new Map()).set(serial, { fingerprint, outcome });
    else this.#append({ id, serial, fingerprint, outcome, others: undefined, next: undefined });
    return outcome;
  }

  /** @param {Writes} writes */
  #append(writes) {
    this.#byId.set(writes.id, writes);
    if (this.#newest) this.#newest.next = writes;
    this.#newest = writes;
    let oldest = this.#oldest ?? writes;
    for (; oldest.next && this.#count - countOf(oldest) >= WRITES_MAX; oldest = oldest.next) {
      this.#byId.delete(oldest.id);
      this.#count -= countOf(oldest);
    }
    this.#oldest = oldest;
  }
}

/** @param {Writes} writes */
function countOf({ others }) {
  return 1 + (others?.size ?? 0);
}

/**
 * Checksum (FNV-1a) that exposes a key which a sender has used for two messages by mistake.
 * @param {Message} message
 */
export function fingerprintOf({ event = '', data, data_b64 }) {
  const payload = data instanceof Buffer ? data.toString('latin1') : (data_b64 ?? JSON.stringify(data) ?? '');
  return mix(mix(0x811c9dc5, event) ^ 1, payload) >> 1;
}

/**
 * @param {number} sum
 * @param {string} text
 */
function mix(sum, text) {
  for (let index = 0; index < text.length; index++) sum = Math.imul(sum ^ text.charCodeAt(index), 0x01000193);
  return sum;
}
