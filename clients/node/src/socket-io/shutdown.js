/**
 * End of a server's session. Handlers of `disconnect` can go on for any time after `io.close`, and
 * an open session keeps the process alive. So the session ends when it is idle, and a later message
 * opens a short one, which only sends and takes answers.
 */
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import { SwitchboardError } from '../errors.js';

/**
 * @import { Registry } from '../registry/registry.js'
 * @import { Outbox } from './outbox.js'
 * @import { Questions } from './questions.js'
 */

/** Time for the last messages of a session. */
const FLUSH_WITHIN_MS = 2000;

/** Time after the close in which a message opens a session. A periodic emit would never stop. */
const LATE_MESSAGES_MS = 30_000;

/**
 * @typedef {object} Parts
 * @property {Outbox} outbox
 * @property {Questions} questions
 * @property {number} timeoutMs time for answers, and for a further session
 * @property {() => { registry: Registry, ready: Promise<unknown> }} reopen
 */

export class Shutdown {
  /** End of the latest session. */
  done;
  #parts;
  #hasSession = true;
  #reopensUntil;

  /**
   * @param {Registry} registry
   * @param {Parts} parts
   */
  constructor(registry, parts) {
    this.#parts = parts;
    this.#reopensUntil = performance.now() + parts.timeoutMs + LATE_MESSAGES_MS;
    this.done = this.#finish(registry);
  }

  /** Provides a session for the next message of the outbox. */
  expectMessage() {
    if (this.#hasSession || performance.now() > this.#reopensUntil) return;

    this.#hasSession = true;
    this.#parts.outbox.pause();
    this.done = this.done.then(async () => {
      const { registry, ready } = this.#parts.reopen();
      await within(this.#parts.timeoutMs, ready);
      await this.#finish(registry);
    });
  }

  /** @param {Registry} registry */
  async #finish(registry) {
    const { outbox, questions, timeoutMs } = this.#parts;
    const deadline = performance.now() + timeoutMs;
    outbox.resume();

    // A handler that gets an answer may ask again.
    do {
      await within(deadline - performance.now(), questions.idle());
      await within(FLUSH_WITHIN_MS, outbox.idle());
      await nextTurn();
    } while (!questions.isIdle && performance.now() < deadline);

    outbox.drop(Infinity, closedError());
    this.#hasSession = false;
    await registry.close();
    outbox.close();
    outbox.reportLosses();
  }
}

export function closedError() {
  return new SwitchboardError('unavailable', 'the server is closed');
}

/**
 * @param {number} ms
 * @param {Promise<unknown>} promise
 */
function within(ms, promise) {
  return Promise.race([promise, sleep(Math.max(ms, 0), undefined, { ref: false })]);
}
