/** Pushes that their sender gives up: the report in its log, and the notice for their receivers. */
import { isTransient } from './errors.js';

/** @import { SwitchboardError } from './errors.js' */

/** Pause before a notice, in which further losses join it, and between two attempts. */
const NOTICE_EVERY_MS = 1000;

/** Most receivers that wait for a notice. Beyond them, everybody gets one. */
const OWED_MAX = 10_000;

/** Counter of losses, with at most one report in an interval. */
export class LossReporter {
  total = 0;
  #everyMs;
  #report;
  /** @type {{ count: number, cause: SwitchboardError } | undefined} */
  #unreported;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /**
   * @param {number} everyMs
   * @param {(count: number, cause: SwitchboardError) => void} report
   */
  constructor(everyMs, report) {
    this.#everyMs = everyMs;
    this.#report = report;
  }

  /**
   * @param {number} count
   * @param {SwitchboardError} cause
   */
  add(count, cause) {
    this.total += count;
    this.#unreported = { count: count + (this.#unreported?.count ?? 0), cause };
    if (!this.#timer) this.flush();
  }

  flush() {
    const losses = this.#unreported;
    clearTimeout(this.#timer);
    this.#unreported = undefined;
    this.#timer = undefined;
    if (!losses) return;

    this.#timer = setTimeout(() => this.flush(), this.#everyMs).unref();
    this.#report(losses.count, losses.cause);
  }
}

/**
 * Way of notices to the cluster.
 * @typedef {object} NoticeWay
 * @property {(receivers: string[]) => Promise<unknown>} send resolves with its failure, if any
 * @property {number} receiversMax of one notice
 * @property {string} everybody receiver that stands for all others
 * @property {() => boolean} [isUp] whether the cluster is in reach, if the way knows that
 */

/** Receivers that have to learn of a loss. Their notices are repeated through any outage. */
export class MissedNotices {
  #way;
  /** @type {Set<string>} */
  #owed = new Set();
  /** Receivers of each notice on its way. @type {Set<string[]>} */
  #open = new Set();
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isStopped = false;

  /** @param {NoticeWay} way */
  constructor(way) {
    this.#way = way;
  }

  /** Whether receivers wait for a notice that is not on its way. */
  get isDue() {
    return this.#owed.size > 0;
  }

  /** @param {Iterable<string>} receivers */
  add(receivers) {
    const { everybody } = this.#way;
    for (const receiver of receivers) this.#owed.add(receiver);
    if (this.#owed.size > OWED_MAX || this.#owed.has(everybody)) this.#owed = new Set([everybody]);

    if (this.isDue && !this.#isStopped) this.#timer ??= setInterval(() => this.#tick(), NOTICE_EVERY_MS).unref();
  }

  /** Sends the notices that are due. */
  async send() {
    const receivers = [...this.#owed];
    this.#owed.clear();

    const notices = [];
    while (receivers.length > 0) notices.push(this.#sendOne(receivers.splice(0, this.#way.receiversMax)));
    await Promise.all(notices);
  }

  /** Ends the repetitions. A last `send` then includes the notices that are on their way. */
  stop() {
    this.#isStopped = true;
    clearInterval(this.#timer);

    for (const receivers of this.#open) this.add(receivers);
    this.#open.clear();
  }

  #tick() {
    if (this.#open.size > 0 || this.#way.isUp?.() === false) return;

    clearInterval(this.#timer);
    this.#timer = undefined;
    this.send();
  }

  /** @param {string[]} receivers */
  async #sendOne(receivers) {
    this.#open.add(receivers);
    const failure = await this.#way.send(receivers);

    const wasOpen = this.#open.delete(receivers);
    if (wasOpen && isTransient(failure)) this.add(receivers);
  }
}
