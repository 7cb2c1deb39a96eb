/**
 * Watches on the members of rooms. The carrier decides what a watch gets. This process keeps only
 * the latest mark of each, with which the next carrier continues.
 */
import { SwitchboardError, errorOf } from '../errors.js';

/**
 * @import { Log } from './log.js'
 * @import { Entry } from './registration.js'
 * @import { SessionStream } from './session-stream.js'
 */

/**
 * Arrival or departure in a room.
 * @typedef {{ type: 'member.joined' | 'member.left', topic: string, user: string }} MemberEvent
 */

/**
 * @typedef {object} RoomWatch
 * @property {Entry} entry
 * @property {string} topic
 * @property {number} number of its latest request
 * @property {string} [mark] from its list on
 * @property {(() => void)[]} [held] calls of the client that wait until `join` has returned
 * @property {(users: string[] | false) => void} resolve
 * @property {(error: Error) => void} reject
 */

/**
 * @typedef {{ watches?: number[], users?: string[], later?: string[], type?: MemberEvent['type'],
 *   user: string, up_to?: number, mark?: string, error?: { code: string, message: string } }}
 *   MemberNotice
 */

export class Rooms {
  #log;
  /** @type {Map<number, RoomWatch>} */
  #watches = new Map();
  #latestNumber = 0;
  /** @type {SessionStream | undefined} */
  #stream;

  /** @param {Log} log */
  constructor(log) {
    this.#log = log;
  }

  /**
   * Begins a watch for a subscription, in place of its former one.
   * @param {Entry} entry
   * @param {string} topic
   * @returns {Promise<string[] | false>} earlier members; false if the watch ends first
   */
  watch(entry, topic) {
    this.unwatch(entry, topic);
    return new Promise((resolve, reject) => {
      const watch = { entry, topic, number: 0, resolve, reject };
      entry.watches ??= new Map();
      entry.watches.set(topic, watch);
      this.#send(watch);
    });
  }

  /**
   * @param {Entry} entry
   * @param {string} topic
   */
  unwatch(entry, topic) {
    const watch = entry.watches?.get(topic);
    if (!watch) return;

    entry.watches?.delete(topic);
    watch.held?.splice(0);
    watch.resolve(false);
    if (this.#watches.delete(watch.number)) this.#stream?.unwatch(watch.number);
  }

  /**
   * Continues all watches on a new stream. With their new numbers, no frame of an earlier stream
   * finds them.
   * @param {SessionStream} stream
   */
  use(stream) {
    this.#stream = stream;
    const watches = this.#watches;
    this.#watches = new Map();
    for (const watch of watches.values()) this.#send(watch);
  }

  /** @param {MemberNotice} notice */
  take(notice) {
    const { watches = [], users, later = [], type, user, up_to: upTo, mark, error } = notice;
    if (upTo) this.#advance(upTo, mark);

    for (const number of watches) {
      const watch = this.#watches.get(number);
      if (!watch) continue;
      if (error) {
        this.#fail(watch, new SwitchboardError(error.code, error.message));
        continue;
      }

      watch.mark = mark;
      if (users) this.#list(watch, users);
      for (const arrival of later) this.#tell(watch, 'member.joined', arrival);
      if (type) this.#tell(watch, type, user);
    }
  }

  /** @param {RoomWatch} watch */
  #send(watch) {
    const number = ++this.#latestNumber;
    watch.number = number;
    this.#watches.set(number, watch);
    if (!this.#stream || this.#stream.isClosed) return;

    const body = { watch: number, topic: watch.topic, user: watch.entry.fields.user, mark: watch.mark };
    this.#stream.request('watch', JSON.stringify(body), (status, answer) => {
      if (status >= 300 && this.#watches.has(number)) this.#fail(watch, errorOf(answer, false, { status }));
    });
  }

  /**
   * @param {number} upTo
   * @param {string | undefined} mark
   */
  #advance(upTo, mark) {
    for (const watch of this.#watches.values()) {
      if (watch.number <= upTo && watch.mark) watch.mark = mark;
    }
  }

  /**
   * @param {RoomWatch} watch
   * @param {string[]} users
   */
  #list(watch, users) {
    watch.held = [];
    watch.resolve(users);

    setImmediate(() => {
      for (const call of watch.held ?? []) this.#log.guard(call);
      watch.held = undefined;
    });
  }

  /**
   * @param {RoomWatch} watch
   * @param {MemberEvent['type']} type
   * @param {string} user
   */
  #tell(watch, type, user) {
    this.#call(watch, () => watch.entry.client.member?.({ type, topic: watch.topic, user }));
  }

  /**
   * @param {RoomWatch} watch
   * @param {Error} error
   */
  #fail(watch, error) {
    this.#watches.delete(watch.number);
    if (watch.mark) this.#call(watch, () => watch.entry.client.missed());
    else watch.reject(error);
  }

  /**
   * @param {RoomWatch} watch
   * @param {() => void} call
   */
  #call(watch, call) {
    if (watch.held) watch.held.push(call);
    else this.#log.guard(call);
  }
}
