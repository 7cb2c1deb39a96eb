/** Lines of a registry in the log of its server: one for each fault, not one for each attempt. */

/** Minimum time between two lines about the same kind of refusal. */
const REPEAT_MS = 60_000;

/** Interval at which the event loop is checked. */
const PULSE_MS = 500;

/** Delay from which the event loop counts as blocked. */
const BLOCKED_MS = 1000;

export class Log {
  #onError;
  #onRecovery;
  /** Causes that were logged since the last recovery. @type {Set<string>} */
  #faults = new Set();
  /** Time of the latest line about each kind of refusal. @type {Map<string, number>} */
  #refusals = new Map();
  /** @type {NodeJS.Timeout | undefined} */
  #pulse;
  #block = { ms: 0, endedAt: -Infinity };

  /**
   * @param {(error: unknown) => void} onError
   * @param {(message: string) => void} onRecovery
   */
  constructor(onError = print, onRecovery = print) {
    this.#onError = onError;
    this.#onRecovery = onRecovery;
  }

  /** @param {unknown} error */
  error = (error) => {
    attempt(() => this.#onError(error), print);
  };

  /**
   * Calls the application. Its failure must not keep other clients from their results.
   * @param {() => unknown} callback
   */
  guard(callback) {
    attempt(callback, this.error);
  }

  /**
   * Logs a fault of the session, once for each cause until the recovery.
   * @param {string} cause
   * @param {unknown} error
   */
  fault(cause, error) {
    if (this.#faults.has(cause)) return;
    this.#faults.add(cause);
    this.error(error);
  }

  /** @param {string | undefined} session */
  recovery(session) {
    if (this.#faults.size === 0) return;
    this.#faults.clear();
    this.guard(() => this.#onRecovery(`recovered: the cluster answers again, and the session is ${session}`));
  }

  /**
   * Logs a refused push or topic, at most once a minute for each kind.
   * @template E
   * @param {string} kind
   * @param {E} error
   */
  refusal(kind, error) {
    const now = performance.now();
    if (now - (this.#refusals.get(kind) ?? -Infinity) < REPEAT_MS) return error;

    this.#refusals.set(kind, now);
    this.error(error);
    return error;
  }

  /** Starts to note blocks of the event loop, which are the usual cause of a lost session. */
  watchLoop() {
    let last = performance.now();
    this.#pulse = setInterval(() => {
      const now = performance.now();
      if (now - last > PULSE_MS + BLOCKED_MS) this.#block = { ms: now - last, endedAt: now };
      last = now;
    }, PULSE_MS).unref();
  }

  /** @param {string} session */
  lostSession(session) {
    const { ms, endedAt } = this.#block;
    const cause =
      performance.now() - endedAt < ms
        ? `the event loop was blocked, or the process was frozen, for about ${Math.round(ms / 1000)} s`
        : 'its lease ran out, or its stream broke';
    this.fault('lost', new Error(`the session ${session} has ended: ${cause}. All sockets are registered again`));
  }

  close() {
    clearInterval(this.#pulse);
  }
}

/**
 * @param {() => unknown} callback
 * @param {(error: unknown) => void} report
 */
function attempt(callback, report) {
  try {
    const result = /** @type {any} */ (callback());
    if (typeof result?.then === 'function') result.then(undefined, report);
  } catch (error) {
    report(error);
  }
}

/** @param {unknown} line */
function print(line) {
  console.error(`Switchboard: ${line}`);
}
