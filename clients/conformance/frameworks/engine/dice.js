/** Random choices that a seed repeats. */
import { createHash } from 'node:crypto';

export class Dice {
  #seed;
  #rolls = 0;

  /** @param {number} seed */
  constructor(seed) {
    this.#seed = seed;
  }

  /**
   * Whole number from 0 to `limit - 1`.
   * @param {number} limit
   */
  below(limit) {
    return Math.floor(this.#fraction() * limit);
  }

  /** @param {number} probability */
  chance(probability) {
    return this.#fraction() < probability;
  }

  /**
   * @template T
   * @param {readonly T[]} list
   */
  pick(list) {
    return /** @type {T} */ (list[this.below(list.length)]);
  }

  /**
   * Between `min` and `max` items of a list, none of them twice.
   * @template T
   * @param {readonly T[]} list
   * @param {number} min
   * @param {number} max
   */
  some(list, min, max) {
    const rest = [...list];
    const length = Math.min(min + this.below(max - min + 1), rest.length);
    return Array.from({ length }).flatMap(() => rest.splice(this.below(rest.length), 1));
  }

  #fraction() {
    return createHash('sha256').update(`${this.#seed} ${this.#rolls++}`).digest().readUInt32BE() / 2 ** 32;
  }
}
