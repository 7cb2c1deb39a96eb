/**
 * Queue of outgoing pushes. It keeps their order, bounds those that wait and those in flight, and
 * cuts batches. Its owner decides when to send, and what happens to a push that does not fit.
 */

/**
 * The entries form a linked list, because `shift` copies a long array.
 * @template {{ bytes: number, next: T | undefined }} T
 */
export class PushQueue {
  #lengthMax;
  #bytesMax;
  /** @type {T | undefined} */
  #first;
  /** @type {T | undefined} */
  #last;
  #length = 0;
  #bytes = 0;
  #inFlight = 0;
  #inFlightBytes = 0;

  /** @param {{ pushes?: number, bytes?: number }} [limits] of the entries that wait */
  constructor({ pushes = Infinity, bytes = Infinity } = {}) {
    this.#lengthMax = pushes;
    this.#bytesMax = bytes;
  }

  /** Number of the entries that wait. */
  get length() {
    return this.#length;
  }

  /** Size of the entries that wait. */
  get bytes() {
    return this.#bytes;
  }

  get first() {
    return this.#first;
  }

  get last() {
    return this.#last;
  }

  /** Number of the entries that were sent and are not completed. */
  get inFlight() {
    return this.#inFlight;
  }

  get inFlightBytes() {
    return this.#inFlightBytes;
  }

  get isIdle() {
    return this.#length === 0 && this.#inFlight === 0;
  }

  /**
   * Whether the limits allow a further entry of this size.
   * @param {number} bytes
   */
  hasRoomFor(bytes) {
    return this.#length < this.#lengthMax && this.#bytes + bytes <= this.#bytesMax;
  }

  /**
   * Appends an entry, even beyond the limits: a retry or the notice of a loss must not be refused.
   * @param {T} entry
   */
  push(entry) {
    if (this.#last) this.#last.next = entry;
    else this.#first = entry;
    this.#last = entry;

    this.#length++;
    this.#bytes += entry.bytes;
  }

  /**
   * Counts further bytes for an entry that waits.
   * @param {T} entry
   * @param {number} bytes
   */
  grow(entry, bytes) {
    entry.bytes += bytes;
    this.#bytes += bytes;
  }

  /** Removes the oldest entry. */
  shift() {
    const entry = this.#first;
    if (!entry) return undefined;

    this.#first = entry.next;
    if (!this.#first) this.#last = undefined;
    entry.next = undefined;

    this.#length--;
    this.#bytes -= entry.bytes;
    return entry;
  }

  /**
   * Removes the waiting entries that fail a test.
   * @param {(entry: T) => boolean} isWanted
   */
  retain(isWanted) {
    for (const entry of this.#drain()) {
      if (isWanted(entry)) this.push(entry);
    }
  }

  /**
   * Puts entries back at the head, in their order.
   * @param {T[]} entries
   */
  requeue(entries) {
    for (const entry of [...entries, ...this.#drain()]) this.push(entry);
  }

  /**
   * Whether the entries in flight are below these limits. The next entry may exceed `bytesMax`.
   * @param {number} countMax
   * @param {number} bytesMax
   */
  maySend(countMax, bytesMax) {
    return this.#inFlight < countMax && this.#inFlightBytes < bytesMax;
  }

  /**
   * Removes the oldest entries while `maySend` holds, and counts them as in flight.
   * @param {number} [countMax]
   * @param {number} [bytesMax]
   */
  takeBatch(countMax = Infinity, bytesMax = Infinity) {
    const batch = [];
    while (this.maySend(countMax, bytesMax)) {
      const entry = this.shift();
      if (!entry) break;

      this.markSent(entry);
      batch.push(entry);
    }
    return batch;
  }

  /**
   * Counts an entry from `shift` as in flight.
   * @param {T} entry
   */
  markSent(entry) {
    this.#inFlight++;
    this.#inFlightBytes += entry.bytes;
  }

  /**
   * Stops counting an entry as in flight.
   * @param {T} entry
   */
  complete(entry) {
    this.#inFlight--;
    this.#inFlightBytes -= entry.bytes;
  }

  /** @returns {Generator<T, void>} the entries that wait, the oldest first */
  *[Symbol.iterator]() {
    for (let entry = this.#first; entry; entry = entry.next) yield entry;
  }

  #drain() {
    const entries = [];
    for (let entry = this.shift(); entry; entry = this.shift()) entries.push(entry);
    return entries;
  }
}
