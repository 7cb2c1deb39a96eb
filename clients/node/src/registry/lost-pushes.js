/** Pushes that a registry gives up. The log counts them, and the cluster tells their receivers. */
import { json } from '../encoding.js';
import { SwitchboardError, isTransient } from '../errors.js';
import { LossReporter, MissedNotices } from '../losses.js';

/**
 * @import { Cluster } from '../cluster.js'
 * @import { Target } from '../pushes.js'
 * @import { Log } from './log.js'
 */

/** Minimum time between two lines in the log. */
const REPORT_EVERY_MS = 10_000;

/** Time for the last notices at the close. */
const CLOSE_MS = 1000;

/** Most names of a request. */
const NAMES_MAX = 1000;

/** Length beyond which no name is valid. */
const NAME_LENGTH_MAX = 255;

const EVERYBODY = JSON.stringify(['all']);

export class LostPushes {
  #cluster;
  #log;
  #reporter;
  #notices = new MissedNotices({
    send: (receivers) => this.#post(receivers),
    receiversMax: NAMES_MAX,
    everybody: EVERYBODY,
  });
  #closing = new AbortController();

  /**
   * @param {Cluster} cluster
   * @param {Log} log
   */
  constructor(cluster, log) {
    this.#cluster = cluster;
    this.#log = log;
    this.#reporter = new LossReporter(REPORT_EVERY_MS, (messages, cause) => {
      const text = `${messages} ${messages === 1 ? 'push' : 'pushes'} may be lost: ${cause.message}`;
      log.error(new SwitchboardError(cause.code, text, { body: { messages } }));
    });
  }

  /**
   * @param {Target} target
   * @param {SwitchboardError} cause
   */
  add(target, cause) {
    this.#notices.add(receiversOf(target));
    this.#reporter.add(1, cause);
  }

  async close() {
    this.#reporter.flush();
    this.#notices.stop();
    this.#closing.abort();

    await this.#notices.send();
    if (this.#notices.isDue) this.#logUntold(new SwitchboardError('unavailable', 'the registry is closed'));
  }

  /** @param {string[]} receivers */
  async #post(receivers) {
    const { signal } = this.#closing;
    const limit = signal.aborted ? { deadlineMs: CLOSE_MS } : { signal };

    try {
      await this.#cluster.call({ method: 'POST', path: '/v1/push:missed', body: json(bodyOf(receivers)), ...limit });
      return undefined;
    } catch (error) {
      if (error instanceof SwitchboardError && !isTransient(error)) this.#logUntold(error);
      return error;
    }
  }

  /** @param {SwitchboardError} cause */
  #logUntold({ code, message }) {
    this.#log.refusal('notice', new SwitchboardError(code, `the receivers of lost pushes get no notice: ${message}`));
  }
}

/**
 * Each receiver as the JSON of its field and its name. A push to a session reaches no client.
 * @param {Target} target
 */
function receiversOf(target) {
  if ('user' in target) return named('users', [target.user]);
  if ('connection' in target) return named('connections', [target.connection]);
  if ('topic' in target) return named('topics', [target.topic]);
  if ('topics' in target) return named('topics', [target.topics].flat());
  return 'all' in target ? [EVERYBODY] : [];
}

/**
 * Leaves out the names for which the cluster would refuse the whole request.
 * @param {string} field
 * @param {unknown[]} names
 */
function named(field, names) {
  return names
    .filter((name) => typeof name === 'string' && name.length <= NAME_LENGTH_MAX && !/\p{Cs}/u.test(name))
    .map((name) => JSON.stringify([field, name]));
}

/** @param {string[]} receivers */
function bodyOf(receivers) {
  if (receivers.includes(EVERYBODY)) return { all: true };

  /** @type {Record<string, string[]>} */
  const body = { users: [], connections: [], topics: [] };
  for (const receiver of receivers) {
    const [field, name] = JSON.parse(receiver);
    body[field]?.push(name);
  }
  return body;
}
