/** Parts of a large message, so that the limit of a push is none for the application. */
import { randomUUID } from 'node:crypto';
import { recordOf } from './records.js';

/** Largest message that travels whole. A part of this size fits into a push of 64 KiB. */
export const PART_BYTES = 45_000;

/** Time after which a message is given up if its next part has not come. */
const NEXT_PART_WITHIN_MS = 60_000;

/**
 * Splits a record into records, and JSON into JSON with base64.
 * @param {string | Buffer} encoded
 * @returns {(string | Buffer)[]}
 */
export function split(encoded) {
  const isText = typeof encoded === 'string';
  const bytes = isText ? Buffer.from(encoded) : encoded;
  const id = randomUUID();
  const count = Math.ceil(bytes.length / PART_BYTES);

  return Array.from({ length: count }, (_, index) => {
    const part = bytes.subarray(index * PART_BYTES, (index + 1) * PART_BYTES);
    const data = isText ? [id, index, count, part.toString('base64')] : [id, index, count];
    const json = JSON.stringify({ kind: 'part', data });
    return isText ? json : recordOf(json, [part]);
  });
}

/** Messages of which some parts have arrived. */
export class Reassembly {
  /** @type {Map<string, { parts: Buffer[], timer: NodeJS.Timeout }>} */
  #open = new Map();

  /**
   * Adds a part. A message that lacks one is dropped; the cluster reports that loss.
   * @param {[id: string, index: number, count: number]} place
   * @param {Buffer} bytes
   * @returns {Buffer | undefined} the encoded message, after its last part
   */
  add([id, index, count], bytes) {
    if (index === 0) {
      this.#open.set(id, { parts: [], timer: setTimeout(() => this.#open.delete(id), NEXT_PART_WITHIN_MS).unref() });
    }

    const open = this.#open.get(id);
    if (!open) return undefined;

    open.parts[index] = bytes;
    open.timer.refresh();
    if (Object.keys(open.parts).length < count) return undefined;

    clearTimeout(open.timer);
    this.#open.delete(id);
    return Buffer.concat(open.parts);
  }
}
