/** Messages and barriers that one client has got, and waits for them. */
import { PATIENCE_MS, overdue, show } from '../../harness/time.js';

/** @template [Message=any] */
export class Inbox {
  /** Messages since the latest `take`. @type {Message[]} */
  messages = [];
  hasEnded = false;
  #name;
  #barriers = new Set();
  /** @type {Set<() => void>} */
  #waits = new Set();

  /** @param {string} name of the client */
  constructor(name) {
    this.#name = name;
  }

  /** @param {Message} message */
  add(message) {
    this.messages.push(message);
    this.#wake();
  }

  /** @param {unknown} id */
  addBarrier(id) {
    this.#barriers.add(id);
    this.#wake();
  }

  /** Notes that the socket is closed, so that no barrier is awaited. */
  end() {
    this.hasEnded = true;
    this.#wake();
  }

  /** Returns the messages, and forgets them. */
  take() {
    return this.messages.splice(0);
  }

  /** @param {unknown} id */
  barrier(id) {
    return this.until(`gets the barrier ${id}`, () => this.#barriers.has(id) || this.hasEnded);
  }

  /**
   * @param {string} what the condition, as a clause without its subject
   * @param {(messages: Message[]) => unknown} holds
   * @returns {Promise<void>}
   */
  async until(what, holds) {
    if (holds(this.messages)) return;
    const isInTime = await new Promise((resolve) => {
      const end = (/** @type {boolean} */ result) => {
        clearTimeout(timer);
        this.#waits.delete(check);
        resolve(result);
      };
      const check = () => holds(this.messages) && end(true);
      const timer = setTimeout(end, PATIENCE_MS, false);
      this.#waits.add(check);
    });
    if (!isInTime) throw overdue(`${this.#name} ${what}; it has ${show(this.messages)}`);
  }

  #wake() {
    for (const check of this.#waits) check();
  }
}
