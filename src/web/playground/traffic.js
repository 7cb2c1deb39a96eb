/** Messages in the background, which show whether any is lost. */

import { USERS } from './chat.js';
import { byId, setText } from './element.js';
import { send } from './live.js';

/** Pause between two messages of a user, in milliseconds. */
const PAUSE = 100;

/**
 * @typedef {object} Figures
 * @property {number} arrived
 * @property {number} undelivered messages whose sender was told that they did not arrive
 * @property {number} lost messages that did not arrive, although the sender was told so
 */

/** Messages from one user to the other, one at a time. */
class Flow {
  arrived = 0;
  /** @type {Set<number>} */
  lost = new Set();
  /** @type {Set<number>} */
  undelivered = new Set();
  #number = 0;
  #isWaiting = false;
  /** Number of the latest message that has arrived. */
  #latest = 0;
  /** Callers of `flowing`, each with the number of the last message before the call. @type {[number, () => void][]} */
  #waiters = [];

  /**
   * @param {string} from
   * @param {string} to
   */
  constructor(from, to) {
    this.from = from;
    this.to = to;
  }

  /** Sends a message, unless the last one has no result yet. */
  async next() {
    if (this.#isWaiting) return;
    this.#isWaiting = true;
    const number = (this.#number += 1);
    const { outcome } = await send({ from: this.from, to: this.to, text: '', number }).catch(() => ({ outcome: 'unknown' }));
    if (this.#latest === number) this.arrived += 1;
    else if (outcome === 'delivered' || outcome === 'partial') this.lost.add(number);
    else this.undelivered.add(number);
    this.#isWaiting = false;
    const due = this.#waiters.filter(([last]) => last < this.#latest);
    this.#waiters = this.#waiters.filter((waiter) => !due.includes(waiter));
    for (const [, resolve] of due) resolve();
  }

  /**
   * Waits for the arrival of a message that is sent from now on. Messages keep their order, so no
   * earlier one is on its way then.
   * @returns {Promise<void>}
   */
  flowing() {
    return new Promise((resolve) => this.#waiters.push([this.#number, resolve]));
  }

  /** Returns a function that counts the messages from now on. */
  count() {
    const before = this.#number;
    return () => {
      const sent = this.#number - before - Number(this.#isWaiting);
      const missing = [...this.lost, ...this.undelivered].filter((number) => number > before).length;
      return { arrived: sent - missing, missing };
    };
  }

  /** @param {number} number */
  note(number) {
    if (this.#isWaiting && number === this.#number) this.#latest = number;
    else if (this.undelivered.delete(number)) this.arrived += 1;
  }
}

export class Traffic {
  #flows = [new Flow(USERS[0], USERS[1]), new Flow(USERS[1], USERS[0])];

  constructor() {
    const talking = /** @type {HTMLInputElement} */ (byId('talking'));
    setInterval(() => {
      if (talking.checked && !document.hidden) for (const flow of this.#flows) void flow.next();
      const { arrived, undelivered, lost } = this.figures();
      const told = undelivered ? `, ${String(undelivered)} reported back as undelivered` : '';
      setText(byId('traffic'), `${String(arrived)} arrived${told}, ${String(lost)} lost`);
    }, PAUSE);
  }

  /**
   * Notes the arrival of a message.
   * @param {string} to
   * @param {number} number
   */
  note(to, number) {
    this.#flows.find((flow) => flow.to === to)?.note(number);
  }

  /** Returns a function that counts the messages from now on, as soon as new ones arrive again. */
  count() {
    const counts = this.#flows.map((flow) => flow.count());
    return async () => {
      await Promise.all(this.#flows.map((flow) => flow.flowing()));
      const all = counts.map((count) => count());
      return all.reduce((a, b) => ({ arrived: a.arrived + b.arrived, missing: a.missing + b.missing }));
    };
  }

  /** @returns {Figures} */
  figures() {
    /** @param {(flow: Flow) => number} count */
    const sum = (count) => this.#flows.reduce((total, flow) => total + count(flow), 0);
    return {
      arrived: sum((flow) => flow.arrived),
      undelivered: sum((flow) => flow.undelivered.size),
      lost: sum((flow) => flow.lost.size),
    };
  }
}
