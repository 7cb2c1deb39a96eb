/** Stream of changes that resumes from its mark, at any process. */
import { backoff, pause } from './cluster.js';
import { camelCased, query } from './encoding.js';
import { SwitchboardError, isTransient } from './errors.js';
import { optionalUserName } from './users.js';

/** @import { Change, ChangeType, Compacted, InboxChange, MemberChange, MemberChangeType } from './events.js' */

/**
 * @typedef {object} WatchOptions
 * @property {string | number} [after] mark or revision after which the watch starts; default: now
 * @property {readonly ChangeType[]} [types] only these types, at least one
 * @property {import('./users.js').UserId} [user] only this user
 * @property {string} [prefix] only users whose ID starts with this text
 * @property {string} [topic] only this topic, or those that match this pattern
 * @property {number} [offlineAfterMs] grace period for `user.offline`
 * @property {AbortSignal} [signal] ends the watch, as `close` does
 */

/** @typedef {(Change | Compacted) & { mark: string }} WatchEvent */

/**
 * Options and events of a watch whose `types` include those of members.
 * @typedef {Omit<WatchOptions, 'types'> & { types?: readonly (ChangeType | MemberChangeType)[] }}
 *   MemberWatchOptions
 * @typedef {WatchEvent | (MemberChange & { mark: string })} MemberWatchEvent
 */

/**
 * Options and events of a watch whose `types` include `inbox.unconfirmed`.
 * @typedef {Omit<WatchOptions, 'types'>
 *   & { types?: readonly (ChangeType | MemberChangeType | InboxChange['type'])[] }} InboxWatchOptions
 * @typedef {MemberWatchEvent | (InboxChange & { mark: string })} InboxWatchEvent
 */

/**
 * Closes the stream of an iterator that the application has dropped between two events.
 * @type {FinalizationRegistry<{ destroy(): unknown }>}
 */
const finalizer = new FinalizationRegistry((stream) => stream.destroy());

/**
 * Changes of the cluster, each once and in order. Read them with `for await`.
 * @template {InboxWatchEvent} [Event=WatchEvent]
 */
export class Watch {
  #cluster;
  #filters;
  #mark;
  #closing = new AbortController();
  /** @type {import('node:http').IncomingMessage | undefined} */
  #stream;

  /**
   * Use `Service.watch`.
   * @param {import('./cluster.js').Cluster} cluster
   * @param {string} mark
   * @param {InboxWatchOptions} options
   */
  constructor(cluster, mark, { types, user, prefix, topic, offlineAfterMs, signal }) {
    if (!AbortSignal.any) throw new Error(`a watch needs Node 20.3 or later, and this is ${process.version}`);

    this.#cluster = cluster;
    this.#mark = mark;
    this.#filters = {
      types: types?.join(','),
      user: optionalUserName(user),
      prefix,
      topic,
      offline_after_ms: offlineAfterMs,
    };

    if (!(signal instanceof AbortSignal)) return;
    if (signal.aborted) this.close();
    else signal.addEventListener('abort', () => this.close(), { once: true, signal: this.#closing.signal });
  }

  /** Position after the last event. It also advances while the filters hide all changes. */
  get mark() {
    return this.#mark;
  }

  /** Ends the loop that reads this watch. */
  close() {
    this.#closing.abort();
    this.#stream?.destroy();
  }

  /**
   * Throws if the cluster refuses the watch. An outage only delays the next event.
   * @returns {AsyncGenerator<Event | WatchEvent, void>}
   */
  async *[Symbol.asyncIterator]() {
    const signal = AbortSignal.any([this.#closing.signal, this.#cluster.closed]);
    for (let failures = 0; !signal.aborted; failures++) {
      const mark = this.#mark;
      try {
        await pause(failures === 0 ? 0 : backoff(failures - 1), signal);
        yield* this.#follow(signal);
      } catch (error) {
        if (signal.aborted) return;
        if (error instanceof SwitchboardError && error.code === 'compacted') {
          yield this.#skip(error.body.oldest_revision);
        } else if (!isTransient(error)) {
          throw error;
        }
      }

      if (this.#mark !== mark) failures = 0;
    }
  }

  /**
   * Events of one stream.
   * @param {AbortSignal} signal
   * @returns {AsyncGenerator<Event, void>}
   */
  async *#follow(signal) {
    const path = `/v1/watch${query({ from_revision: this.#mark, ...this.#filters })}`;
    const { answer } = await this.#cluster.call({
      path,
      headers: { Accept: 'application/x-ndjson' },
      streams: true,
      signal,
    });
    this.#stream = answer;
    if (signal.aborted) answer.destroy();

    const reader = lines(answer);
    finalizer.register(reader, answer);

    for await (const line of reader) {
      if (signal.aborted) return;

      const event = camelCased(JSON.parse(line));
      const isProgress = event.type === 'progress';
      this.#mark = event.mark ?? (isProgress ? `${event.revision}` : `${event.revision}.${event.n}`);
      if (!isProgress) yield { ...event, mark: this.#mark };
    }

    this.#cluster.rotate();
  }

  /**
   * @param {number} oldestRevision
   * @returns {WatchEvent}
   */
  #skip(oldestRevision) {
    this.#mark = `${oldestRevision}`;
    return { type: 'compacted', oldestRevision, mark: this.#mark };
  }
}

/**
 * Complete lines with content, until the stream ends or breaks.
 * @param {import('node:http').IncomingMessage} stream
 */
async function* lines(stream) {
  let rest = '';
  try {
    for await (const chunk of stream.setEncoding('utf8')) {
      const parts = `${rest}${chunk}`.split('\n');
      rest = parts.pop() ?? '';
      yield* parts.filter(Boolean);
    }
  } catch {
    // The next stream begins after the last complete line.
  }
}
