/** Socket in the directory: its user, the topics of its rooms, and pushes and calls for it. */
import { backlogOf } from './backlog.js';
import { afterHolds, hold, writesOf } from './hold.js';
import { JoinTimes } from './join-times.js';
import { JOIN_WITHIN_MS, roomOf, roomTopic, textOf } from './routes.js';

/**
 * @import { Socket } from 'socket.io'
 * @import { Message } from '../registry/deliveries.js'
 * @import { IncomingCall } from '../registry/open-calls.js'
 * @import { Entry, RegisterOptions, Registration } from '../registry/registration.js'
 * @import { Hub } from './hub.js'
 * @import { Identity } from './index.js'
 * @import { Room } from './messages.js'
 */

/** Default limit of the connections of a user. Socket.IO has none. */
const CONNECTIONS_MAX = 2 ** 32 - 1;

/** Close code of a client that would not read its last packets either. */
const SLOW = 4130;

/** Close codes after which the client should connect again. */
const TEMPORARY = [1001, 1012, 1013, 4105];

export class Member {
  joinTimes = new JoinTimes();
  #hub;
  #socket;
  #backlog;
  /** @type {Registration | undefined} */
  #registration;
  /** Topics of the targeted rooms. @type {Map<Room, string>} */
  #topics = new Map();
  /** Ends of the holds of joins in flight. @type {Set<() => void> | undefined} */
  #holds;
  /**
   * Holds that begin while the handlers of `connection` run. They need no limit if the client has
   * no other socket, and a limit would give `onMissed` to a crowd that connects at once.
   * @type {{ releases: Promise<void>[], isOnlySocket: boolean } | undefined}
   */
  #opening;
  /** Pushes and calls that came between the grant and the connection. @type {(() => void)[]} */
  #early = [];
  /**
   * Arguments of a `close` before the connection.
   * @type {{ code: number, reason: string } | undefined}
   */
  #closing;
  /** Whether the user is exclusive, so that the lease limits what this server may do. */
  #isExclusive = false;
  #hasEnded = false;

  /**
   * @param {Hub} hub
   * @param {Socket} socket
   */
  constructor(hub, socket) {
    this.#hub = hub;
    this.#socket = socket;
    this.#backlog = backlogOf(socket.conn, hub.internals.log);
  }

  /**
   * Registers the user, if there is one, and joins the rooms that middlewares have chosen.
   * @param {Identity} identity
   * @returns {Promise<Error | undefined>} reason for the client, if it is refused
   */
  async admit(identity) {
    const { user, ...options } = fieldsOf(identity);
    const socket = this.#socket;
    const { registry } = this.#hub;
    if (this.#hasEnded) return refusal('closed');

    if (user !== undefined) {
      this.#isExclusive = (options.policy ?? 'multi') !== 'multi';
      const defaults = { remote: socket.handshake.address, max: this.#isExclusive ? undefined : CONNECTIONS_MAX };
      this.#registration = registry.register(user, this, { ...defaults, ...options });
      /** @type {Entry} */ (this.#registration).roomSource = this;
    }

    const registration = this.#registration;
    await Promise.all(this.#subscribe(socket.rooms).values());
    if (registration && !(await registry.mayServe(registration))) {
      return refusal(this.#closing?.reason ?? 'closed', registration.owner?.url);
    }

    const listed = this.#enterCovered(socket.rooms);
    if (listed) await listed;

    if (registration && this.#isExclusive) {
      socket.use((_, next) => {
        registry.mayServe(registration).then((mayServe) => {
          if (mayServe) next();
        });
      });
    }
    return undefined;
  }

  /** Notes that the socket connects next. What came early follows the handlers of `connection`. */
  connect() {
    this.joinTimes.connect();
    for (const resume of this.#early.splice(0)) resume();

    const closing = this.#closing;
    if (closing) queueMicrotask(() => this.close(closing.code, closing.reason));

    const hasTargeted = this.#hub.routes.patterns.length > 0;
    if (!hasTargeted && !this.#trackedEntry) return;
    if (hasTargeted && !this.#opening) this.#holdConfirmation();

    // The rooms or the ID may have changed during the admission.
    const { rooms } = this.#socket;
    this.keepOnly(rooms);
    this.join([...rooms].filter((room) => !this.#topics.has(room)));
  }

  /** Whether this server may write to the socket. If not, the client gets `missed` later. */
  mayWrite() {
    const entry = /** @type {Entry} */ (this.#registration);
    const { session } = this.#hub.internals;
    if (!this.#isExclusive || session.serves(entry)) return true;

    session.skip(entry);
    return false;
  }

  /**
   * Joins the topics of targeted rooms, and holds the packets for the client until then. The
   * result also waits until the user is listed in the rooms that a member rule covers.
   * @param {Iterable<Room>} rooms
   * @returns {Promise<void> | undefined}
   */
  join(rooms) {
    if (this.#hasEnded) return undefined;

    const listed = this.#enterCovered(rooms);
    const joins = this.#subscribe(rooms);
    if (joins.size === 0) return listed;

    const joined = this.#holdUntil(joins);
    return listed ? joined.then(() => listed) : joined;
  }

  /** @param {Room} room */
  leave(room) {
    this.#leaveCovered(room);

    const topic = this.#topics.get(room);
    if (topic === undefined || !this.#registration) return;

    this.#topics.delete(room);
    if (this.#topics.get(twinOf(room)) !== topic) this.#hub.registry.leave(this.#registration, topic);
  }

  /** @param {ReadonlySet<Room>} rooms */
  keepOnly(rooms) {
    for (const room of this.#topics.keys()) {
      if (!rooms.has(room)) this.leave(room);
    }

    const entry = this.#trackedEntry;
    if (!entry?.rooms) return;

    const kept = new Set(this.roomTopics(rooms));
    for (const topic of entry.rooms) {
      if (!kept.has(topic)) this.#hub.internals.session.leaveRoom(entry, topic);
    }
  }

  /**
   * Topics by which member rules know rooms, targeted or not.
   * @param {Iterable<Room>} rooms
   */
  roomTopics(rooms = this.#socket.rooms) {
    return Array.from(rooms, (room) => this.#topicOf(room));
  }

  /** @param {string} topic */
  isOwnTopic(topic) {
    return topic === this.#topicOf(this.#socket.id);
  }

  end() {
    this.#hasEnded = true;
    for (const release of this.#holds ?? []) release();
    if (this.#registration) this.#hub.registry.unregister(this.#registration);
    for (const resume of this.#early.splice(0)) resume();
  }

  /**
   * @param {Message} message
   * @returns {boolean | Promise<boolean>}
   */
  push(message) {
    if (this.#isEarly) return this.#later().then(() => this.push(message));
    if (this.#hasEnded) return false;

    this.#socket.emit(message.event || 'message', message.data);
    return afterHolds(this.#socket.conn, () => this.#backlog.written());
  }

  /** @param {Message} message */
  published(message) {
    this.#hub.reportPublished(message);
    return false;
  }

  /**
   * @param {Message} message
   * @param {AbortSignal} signal
   */
  ask({ event, data }, signal) {
    return this.#emitWithAck(event || 'message', data, signal);
  }

  /**
   * @param {IncomingCall} call
   * @param {AbortSignal} signal
   */
  answerCall({ event, data }, signal) {
    return this.#emitWithAck(event, data, signal);
  }

  missed() {
    this.#hub.tellMissed([this.#socket]);
  }

  /**
   * @param {number} code
   * @param {string} reason
   */
  close(code, reason) {
    this.#closing = this.#socket.connected ? undefined : { code, reason };
    if (this.#closing) return;

    this.end();
    this.#socket.emit('switchboard:close', { code, reason });
    // The client connects again by itself only after a lost transport.
    if (code === SLOW) this.#backlog.disconnect();
    else if (TEMPORARY.includes(code)) this.#socket.conn.close();
    else this.#socket.disconnect();
  }

  /**
   * @param {string[]} topics
   * @param {boolean} begins
   */
  subscriptionsChanged(topics, begins) {
    const socket = this.#socket;
    const nsp = this.#socket.nsp.name;
    if (!begins) {
      for (const room of socket.rooms) {
        if (topics.includes(this.#topicOf(room))) socket.leave(room);
      }
      return;
    }

    const isRoom = (/** @type {string} */ topic) => this.#hub.routes.topicOf(nsp, roomOf(nsp, topic)) === topic;
    socket.join(topics.filter(isRoom).map((topic) => roomOf(nsp, topic)));
  }

  get #isEarly() {
    return !this.#socket.connected && !this.#hasEnded;
  }

  /** Registration of an open socket with a user, while the app has member rules. */
  get #trackedEntry() {
    const { members, sockets } = this.#hub.internals.session;
    if (members.rules.isEmpty || !this.#registration) return undefined;

    const entry = sockets.get(this.#registration.serial);
    return entry?.anonymous ? undefined : entry;
  }

  /** @param {Room} room */
  #topicOf(room) {
    return roomTopic(this.#socket.nsp.name, textOf(room));
  }

  /**
   * @param {Iterable<Room>} rooms
   * @returns {Promise<void> | undefined} wait for the directory, if a member rule needs one
   */
  #enterCovered(rooms) {
    const entry = this.#trackedEntry;
    if (!entry) return undefined;

    const { session } = this.#hub.internals;
    const topics = this.roomTopics(rooms).filter((topic) => session.members.rules.covers(topic));
    for (const topic of topics) session.enterRoom(entry, topic);

    const isDecided = () => session.isOutage || topics.every((topic) => session.members.isSettled(entry, topic));
    return isDecided() ? undefined : session.until(entry, isDecided).then(() => {});
  }

  /** @param {Room} room */
  #leaveCovered(room) {
    const entry = this.#trackedEntry;
    if (!entry?.rooms) return;

    const twin = twinOf(room);
    const keepsTwin = textOf(twin) === textOf(room) && this.#socket.rooms.has(/** @type {string} */ (twin));
    if (!keepsTwin) this.#hub.internals.session.leaveRoom(entry, this.#topicOf(room));
  }

  /** @returns {Promise<void>} */
  #later() {
    return new Promise((resolve) => this.#early.push(resolve));
  }

  /**
   * @param {Iterable<Room>} rooms
   * @returns {Map<string, Promise<boolean>>} joins that need the directory, by topic
   */
  #subscribe(rooms) {
    const hub = this.#hub;
    const joins = new Map();
    for (const room of rooms) {
      const topic = hub.routes.topicOf(this.#socket.nsp.name, room);
      if (topic === undefined) continue;

      this.#topics.set(room, topic);
      this.#registration ??= hub.internals.addAnonymous('guest', this);
      const entry = hub.internals.session.sockets.get(this.#registration.serial);
      if (entry && hub.internals.session.topics.isJoined(topic)) hub.internals.session.join(entry, topic);
      else joins.set(topic, hub.join(this.#registration, topic));
    }
    return joins;
  }

  /** The packet that confirms the connection precedes the handlers, and waits for their joins. */
  async #holdConfirmation() {
    const release = this.#hold();
    const isOnlySocket = /** @type {any} */ (this.#socket.client).sockets.size === 0;
    const opening = { releases: [], isOnlySocket };

    this.#opening = opening;
    await new Promise((resolve) => setImmediate(resolve));
    this.#opening = undefined;

    await Promise.all(opening.releases);
    release();
  }

  /** @param {Map<string, Promise<boolean>>} joins */
  async #holdUntil(joins) {
    const { joinWaits, internals } = this.#hub;
    const { conn } = this.#socket;
    const began = performance.now();

    let writesAtRelease = Infinity;
    const release = this.#hold();
    const releaseEarly = () => {
      writesAtRelease = Math.min(writesAtRelease, writesOf(conn));
      release();
    };
    const isLimited = !this.#opening?.isOnlySocket || joinWaits.isClusterDown;
    const cancelLimit = isLimited ? joinWaits.limit([...joins.keys()], releaseEarly) : undefined;

    const results = await Promise.all(joins.values());
    const isLate = writesOf(conn) > writesAtRelease || performance.now() - began > JOIN_WITHIN_MS;
    cancelLimit?.();
    release();

    // In an outage the join is still open, and the session tells the socket at its confirmation.
    if (isLate && results.includes(true) && !internals.session.isOutage) this.missed();
  }

  /** Holds the packets for the client until a call of the result, or the end of the socket. */
  #hold() {
    const open = hold(this.#socket.conn);
    let onRelease = () => {};
    this.#opening?.releases.push(new Promise((resolve) => (onRelease = resolve)));

    const release = () => {
      this.#holds?.delete(release);
      open();
      onRelease();
    };
    this.#holds ??= new Set();
    this.#holds.add(release);
    return release;
  }

  /**
   * @param {string} event
   * @param {unknown} data
   * @param {AbortSignal} signal
   */
  async #emitWithAck(event, data, signal) {
    if (this.#isEarly) await this.#later();
    signal.throwIfAborted();

    // The timer of `socket.timeout` would outlast the socket.
    const socket = /** @type {any} */ (this.#socket);
    const id = this.#socket.nsp._ids;
    return new Promise((resolve, reject) => {
      signal.addEventListener('abort', () => {
        socket.acks.delete(id);
        reject(signal.reason);
      });
      socket.emit(event, data, resolve);
    });
  }
}

/**
 * Room that may have the same topic as this one, as 7 and "7" do.
 * @param {Room} room
 */
function twinOf(room) {
  return typeof room === 'string' ? Number(room) : textOf(room);
}

/**
 * Reads the result of the setting `user`. An ID can be an object with a text, such as an ObjectId.
 * @param {any} identity
 * @returns {RegisterOptions & { user?: string }}
 */
function fieldsOf(identity) {
  const { user, ...options } = identity instanceof Object && 'user' in identity ? identity : { user: identity };
  if (!user && user !== 0) return {};
  if (user === true || user.toString === Object.prototype.toString || typeof user === 'function') {
    throw new TypeError('user: return an ID, or an object with the ID in its field `user`');
  }
  return { ...options, user: String(user) };
}

/**
 * Error of a middleware. The client gets its message and its `data`.
 * @param {string} code
 * @param {string} [url] of the server that has the user
 */
export function refusal(code, url) {
  return Object.assign(new Error(code), { data: { code, url } });
}
