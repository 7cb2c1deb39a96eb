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

/** Time for the last messages of a session. A slow cluster gets the time for answers. */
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
  /** End of the latest session, or of the wait for its questions. */
  #done;
  /** End of a session that has outlasted that wait. @type {Promise<void> | undefined} */
  #overtime;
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
    this.#done = this.#finish(registry);
  }

  /** Waits for the messages so far, and for the end of the session unless a question needs it. */
  async completed() {
    await this.#done;
    if (this.#overtime) await within(this.#parts.timeoutMs, this.#parts.outbox.flush());
  }

  /** Provides a session for the next message of the outbox. */
  expectMessage() {
    if (this.#hasSession || performance.now() > this.#reopensUntil) return;

    this.#hasSession = true;
    this.#parts.outbox.pause();
    this.#done = this.#done.then(async () => {
      await this.#overtime;
      const { registry, ready } = this.#parts.reopen();
      await within(this.#parts.timeoutMs, ready);
      await this.#finish(registry);
    });
  }

  /** @param {Registry} registry */
  async #finish(registry) {
    const { outbox, questions, timeoutMs } = this.#parts;
    outbox.resume();
    await this.#drain(registry, performance.now() + timeoutMs);
    if (questions.isIdle || !registry.status().healthy) return this.#end(registry);

    // These answers need this session, but `io.close` waits no longer.
    this.#overtime = this.#drain(registry, this.#reopensUntil).then(() => this.#end(registry));
  }

  /**
   * @param {Registry} registry
   * @param {number} deadline
   */
  async #drain(registry, deadline) {
    const { outbox, questions } = this.#parts;

    // A handler that gets an answer may ask again, or emit.
    do {
      await within(deadline - performance.now(), questions.idle());
      await this.#flush();
      if (registry.status().healthy) await within(deadline - performance.now(), outbox.flush());
    } while (!questions.isIdle && performance.now() < deadline);
  }

  /** Waits for a pause between the messages, which a periodic emit may never leave. */
  async #flush() {
    const { outbox } = this.#parts;
    const deadline = performance.now() + FLUSH_WITHIN_MS;
    do {
      await within(deadline - performance.now(), outbox.flush());
      await nextTurn();
    } while (!outbox.isIdle && performance.now() < deadline);
  }

  /** @param {Registry} registry */
  async #end(registry) {
    const { outbox } = this.#parts;
    // This sends the messages of the current tick.
    outbox.resume();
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
