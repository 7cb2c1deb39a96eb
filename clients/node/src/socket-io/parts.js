/** Parts of a large message, so that the limit of a push is none for the application. */
import { randomUUID } from 'node:crypto';

/** @import { Message } from './messages.js' */

/** Largest message that travels whole. A part of this size fits into a push of 64 KiB. */
export const PART_BYTES = 45_000;

/** Time after which a message is given up if its next part has not come. */
const NEXT_PART_WITHIN_MS = 60_000;

/**
 * @param {string} text encoded message
 * @returns {string[]} encoded parts
 */
export function split(text) {
  const [bytes, id] = [Buffer.from(text), randomUUID()];
  const count = Math.ceil(bytes.length / PART_BYTES);
  return Array.from({ length: count }, (_, index) => {
    const part = bytes.toString('base64', index * PART_BYTES, (index + 1) * PART_BYTES);
    return JSON.stringify({ kind: 'part', data: [id, index, count, part] });
  });
}

/** Messages of which some parts have arrived. */
export class Reassembly {
  /** @type {Map<string, { parts: Buffer[], timer: NodeJS.Timeout }>} */
  #open = new Map();

  /**
   * Adds a part. A message that lacks one is dropped; the cluster reports that loss.
   * @param {[id: string, index: number, count: number, bytes: string]} part
   * @returns {Message | undefined} the message, after its last part
   */
  add([id, index, count, bytes]) {
    if (index === 0)
      this.#open.set(id, { parts: [], timer: setTimeout(() => this.#open.delete(id), NEXT_PART_WITHIN_MS).unref() });
    const open = this.#open.get(id);
    if (!open) return undefined;
    open.parts[index] = Buffer.from(bytes, 'base64');
    open.timer.refresh();
    if (Object.keys(open.parts).length < count) return undefined;
    clearTimeout(open.timer);
    this.#open.delete(id);
    return JSON.parse(Buffer.concat(open.parts).toString());
  }
}
