/** Patterns of the member rules of an app, as one session has learnt them. */
import { matchesAny, parsePattern } from '../patterns.js';

/** Topic that gateways keep for themselves. */
const GOIM_CLIENTS = 'goim-clients';

/** @typedef {{ version: number, topics?: string[] }} RulesNotice */

export class MemberRules {
  version = 0;
  /** Whether the latest response has named a higher version, but not its patterns. */
  isOutdated = false;
  /** @type {string[][]} */
  #patterns = [];

  get isEmpty() {
    return this.#patterns.length === 0;
  }

  /** @param {string} topic */
  covers(topic) {
    return !this.isEmpty && topic !== GOIM_CLIENTS && matchesAny(this.#patterns, topic);
  }

  /**
   * Reads the field of a response. A lower version comes from a carrier that lags behind.
   * @param {RulesNotice | undefined} notice
   * @returns {boolean} whether the rules have changed
   */
  learn(notice) {
    this.isOutdated = false;
    if (!notice || notice.version <= this.version) return false;
    if (!notice.topics) {
      this.isOutdated = true;
      return false;
    }

    this.version = notice.version;
    this.#patterns = notice.topics.map(parsePattern);
    return true;
  }
}
