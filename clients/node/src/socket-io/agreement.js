/**
 * Agreement of the servers on `targeted`. While a deployment changes the setting, a server without
 * a pattern has not joined the topics of its rooms, so these rooms go to all servers.
 */

/**
 * @import { Message } from './messages.js'
 * @import { Routes } from './routes.js'
 */

/** Interval of the checks whether a server that differs has ended, and between two attempts. */
const AGAIN_MS = 2000;

export class Agreement {
  #routes;
  #cluster;
  /** Patterns of the sessions that lack one of ours. @type {Map<string, string[]>} */
  #differing = new Map();
  #hasHeardAll = false;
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

  /** Tells all servers the patterns of this one, and learns theirs. */
  async exchange() {
    const round = ++this.#round;
    const { answers, error } = await this.#cluster.exchange();
    if (round === this.#round) this.#hasHeardAll = !error;

    for (const answer of answers) this.note(answer);
    this.#apply();
  }

  /** @param {Message} message with the patterns of another server */
  note({ from = '', data: patterns }) {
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

    if (this.#isClosed || (this.#hasHeardAll && others.length === 0)) return;
    this.#timer ??= setTimeout(() => this.#review(), AGAIN_MS).unref();
  }

  async #review() {
    if (!this.#hasHeardAll) await this.exchange();

    const check = async (/** @type {string} */ session) => {
      if (await this.#cluster.isGone(session)) this.#differing.delete(session);
    };
    await Promise.all([...this.#differing.keys()].map(check));

    this.#timer = undefined;
    this.#apply();
  }
}
