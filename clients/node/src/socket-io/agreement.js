/**
 * Agreement of the servers on `targeted`. While a deployment changes the setting, a server without
 * a pattern has not joined the topics of its rooms, so these rooms go to all servers. Likewise,
 * records are sent only while no server of 0.4.0 is there.
 */

/**
 * @import { Message } from './messages.js'
 * @import { Routes } from './routes.js'
 */

/** Interval of the checks whether a server that differs has ended, and between two attempts. */
const AGAIN_MS = 2000;

/** Time for which a server of 0.4.0 still counts after its session. It may open another one. */
const RETURN_MS = 60_000;

export class Agreement {
  #routes;
  #cluster;
  /** Patterns of the sessions that lack one of ours. @type {Map<string, string[]>} */
  #differing = new Map();
  /** Sessions that read no records. @type {Set<string>} */
  #older = new Set();
  #olderUntil = 0;
  #hasHeardAll = false;
  #isExchanging = false;
  #round = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isClosed = false;

  /**
   * @param {Routes} routes
   * @param {{ exchange: () => Promise<{ answers: Message[], error?: Error }>,
   *   isGone: (session: string) => Promise<boolean> }} cluster
   */
  constructor(routes, cluster) {
    this.#routes = routes;
    this.#cluster = cluster;
    this.#apply();
  }

  /** Whether all servers read records. */
  get allowsRecords() {
    return this.#hasHeardAll && !this.#isExchanging && this.#older.size === 0 && performance.now() >= this.#olderUntil;
  }

  /** Tells all servers the patterns of this one, and learns theirs. */
  async exchange() {
    const round = ++this.#round;
    this.#isExchanging = true;
    const { answers, error } = await this.#cluster.exchange();

    if (round === this.#round) {
      this.#hasHeardAll = !error;
      this.#isExchanging = false;
    }

    for (const answer of answers) this.note(answer);
    this.#apply();
  }

  /** @param {Message} message with the patterns of another server */
  note({ from = '', data: patterns, records }) {
    if (!records) this.#older.add(from);
    if (!this.#routes.patterns.every((pattern) => patterns.includes(pattern))) this.#differing.set(from, patterns);
    this.#apply();
  }

  /** Ends the agreement, because this server no longer learns of changes. */
  close() {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#apply();
  }

  #apply() {
    const others = [...this.#differing.values()];
    const isCurrent = this.#hasHeardAll && !this.#isClosed;
    this.#routes.agree((pattern) => isCurrent && others.every((patterns) => patterns.includes(pattern)));

    if (this.#isClosed || (this.#hasHeardAll && others.length === 0 && this.#older.size === 0)) return;
    this.#timer ??= setTimeout(() => this.#review(), AGAIN_MS).unref();
  }

  async #review() {
    if (!this.#hasHeardAll) await this.exchange();

    const check = async (/** @type {string} */ session) => {
      if (!(await this.#cluster.isGone(session))) return;
      this.#differing.delete(session);
      if (this.#older.delete(session)) this.#olderUntil = performance.now() + RETURN_MS;
    };
    const sessions = new Set([...this.#differing.keys(), ...this.#older]);
    await Promise.all([...sessions].map(check));

    this.#timer = undefined;
    this.#apply();
  }
}
