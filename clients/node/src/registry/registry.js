/** Registry of the users and topics of a WebSocket server of your own. */
import { randomBytes, randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { callClient } from '../calls.js';
import { Cluster } from '../cluster.js';
import { SwitchboardError } from '../errors.js';
import { NAMES } from '../options.js';
import { checkPush } from '../pushes.js';
import { checkNames } from '../spelling.js';
import { userName } from '../users.js';
import { closeWhenDropped, forgetClosed } from './abandoned.js';
import { descriptionHeader } from './description.js';
import { Dispatcher } from './dispatch.js';
import { Health } from './health.js';
import { Log } from './log.js';
import { OpenCalls } from './open-calls.js';
import { Entry } from './registration.js';
import { Session } from './session.js';
import { StreamLink } from './stream-link.js';
import { topicError } from './topics.js';

/**
 * @import { CallResult, ConnectionCallOptions, UserCallOptions } from '../calls.js'
 * @import { CallOptions, ClusterSettings } from '../cluster.js'
 * @import { Push, PushResult, Target } from '../pushes.js'
 * @import { UserId } from '../users.js'
 * @import { Client, Message } from './deliveries.js'
 * @import { HealthEvents, RegistryStatus } from './health.js'
 * @import { Anonymous, RegisterOptions, Registration } from './registration.js'
 * @import { EncodedPush } from './stream-pushes.js'
 */

/** Default maximum of open calls to all sockets. */
const CALLS_MAX = 10_000;

/** Default lease. The close of a direct stream ends a session early, so the lease can be long. */
const LEASE_MS = 10_000;

/**
 * @typedef {object} ProcessSettings
 * @property {string} [application] name under which operators see all processes of this program; by
 *   default `OTEL_SERVICE_NAME`, or the name in pm2, of the package or of the script
 * @property {string} [gateway] name of this process, unique in the cluster; by default its host,
 *   its process ID and a random part
 * @property {string} [url] URL for clients, which other servers get as that of an `owner`
 * @property {number} [callsMax] maximum open calls to all sockets; default 10,000
 * @property {number} [leaseMs] time after which a silent process leaves the directory; default
 *   10,000
 * @property {number} [reattachMs] time from a closed session stream to the end of the session; by
 *   default 250 on a direct connection to a gateway, and the lease behind a proxy
 * @property {() => void} [onDrain] sends all clients away, when an operator drains this process
 * @property {(message: Message) => unknown} [onMessage] handles a push to the session
 * @property {(error: unknown) => void} [onError] logs a failure; default `console.error`
 * @property {(message: string) => void} [onRecovery] logs the end of a failure; default
 *   `console.error`
 */

/**
 * @typedef {ProcessSettings & HealthEvents & Pick<ClusterSettings, 'apis' | 'key' | 'app' | 'ca'>}
 *   RegistrySettings
 * @typedef {CallOptions & { idempotencyKey?: string }} OwnPushOptions
 */

/**
 * Parts of a registry for the adapters of this package.
 * @typedef {object} Internals
 * @property {Session} session
 * @property {Log} log
 * @property {(kind: Anonymous, client: Client) => Registration} addAnonymous
 * @property {(registration: Registration, topic: string) => Promise<boolean>} join for a room,
 *   whose name may have a `*`. It does not wait for the member of a rule
 * @property {(topics: string[]) => void} tellMissed
 * @property {(push: EncodedPush) => Promise<PushResult>} push
 */

/** @type {(registry: Registry) => Internals} */
export let internalsOf;

/** Session of one process in the directory. It starts at its first use, and lasts until `close`. */
export class Registry {
  #cluster;
  #log;
  #session;
  #dispatcher;
  #link;
  /** Parts to close if the application drops the registry after its start. */
  #droppable;
  #serial = 0;
  #isStarted = false;
  #hasWarnedOfPattern = false;
  /** @type {Promise<void> | undefined} */
  #closing;

  static {
    internalsOf = (registry) => ({
      session: registry.#session,
      log: registry.#log,
      addAnonymous(kind, client) {
        const entry = Entry.anonymous(++registry.#serial, kind, client);
        if (!registry.#session.isClosed) registry.#session.add(entry);
        return entry;
      },
      join: (registration, topic) => registry.#join(registration, topic, 'room'),
      tellMissed: (topics) => registry.#dispatcher.tellMissed({ topics }),
      push: (push) => registry.#link.push({}, push),
    });
  }

  /** @param {RegistrySettings} settings */
  constructor(settings) {
    checkNames(settings, NAMES.registry);
    const { apis, key, app, ca, gateway = defaultName(), url, leaseMs = LEASE_MS, reattachMs } = settings;

    const log = new Log(settings.onError, settings.onRecovery);
    const calls = new OpenCalls(settings.callsMax ?? CALLS_MAX, log.error);
    const session = new Session(calls, log, new Health(log, settings), settings.onDrain);
    const dispatcher = new Dispatcher(session, calls, log, settings.onMessage);
    this.#log = log;
    this.#session = session;
    this.#dispatcher = dispatcher;

    // Half a lease leaves time for a second request.
    const cluster = new Cluster({ apis, key, app, ca, attemptMs: leaseMs / 2, deadlineMs: leaseMs });
    this.#cluster = cluster;

    const identity = { gateway, nonce: randomUUID(), url, lease_ms: leaseMs };
    const headers = { ...cluster.headers, ...descriptionHeader(settings.application) };
    this.#link = new StreamLink(session, log, { cluster, headers, ca, dispatcher, identity, reattachMs });
    if (!isWantedWhenIdle(settings)) this.#droppable = { session, link: this.#link, log };
  }

  /** Whether an operator drains this process, which then should accept no clients. */
  get draining() {
    return this.#session.draining;
  }

  /** ID of the latest session, such as `s-812`. It changes after a lost lease. */
  get session() {
    return this.#session.id;
  }

  /**
   * Snapshot for health checks and metrics. It does not start the registry.
   * @returns {RegistryStatus}
   */
  status() {
    return { ...this.#session.status(), ...this.#link.status(), queuedWrites: this.#dispatcher.queuedWrites };
  }

  /** Opens the session, if no registration or push has done so. */
  start() {
    if (this.#isStarted || this.#session.isClosed) return;
    this.#isStarted = true;
    this.#log.watchLoop();
    this.#link.start();
    if (this.#droppable) closeWhenDropped(this, this.#droppable);
  }

  /**
   * Starts, and waits for the first session through any outage.
   * @returns {Promise<boolean>} false if the registry is closed first
   */
  ready() {
    this.start();
    return this.#session.until(undefined, () => this.session !== undefined);
  }

  /**
   * Registers the user of a new socket. Throws a `TypeError` for an invalid user or option.
   * @param {UserId} user 1 to 255 bytes
   * @param {Client} client
   * @param {RegisterOptions} [options]
   * @returns {Registration}
   */
  register(user, client, options = {}) {
    if (this.#session.isClosed) throw new Error('the registry is closed');
    checkNames(options, NAMES.registration);

    const entry = new Entry(this.#serial + 1, userName(user), client, options);
    this.#serial++;
    this.#session.add(entry);
    this.start();
    return entry;
  }

  /**
   * Unregisters a closed socket, which leaves all its topics. Can be repeated.
   * @param {Registration} registration
   */
  unregister({ serial }) {
    const entry = this.#session.sockets.get(serial);
    if (entry) this.#session.remove(entry);
  }

  /**
   * Waits until the user is registered, so that every later push finds the socket, and this server
   * may serve the user. Call this before you greet a client, and before you handle its messages.
   *
   * If the cluster decides nothing for 3 s, a user with the policy `multi` is served unregistered,
   * and the client gets `missed` after its registration. While the cluster refuses the key, a
   * socket that it has never granted waits.
   * @param {Registration} registration
   * @returns {Promise<boolean>} false if the socket is closed or refused, or the user is elsewhere
   */
  mayServe({ serial }) {
    const entry = this.#session.sockets.get(serial);
    return entry ? this.#session.until(entry, () => this.#session.admit(entry)) : Promise.resolve(false);
  }

  /**
   * Waits like `mayServe`, but through any outage: the result is true only for a registered user.
   * @param {Registration} registration
   * @returns {Promise<boolean>}
   */
  registered({ serial }) {
    const entry = this.#session.sockets.get(serial);
    return entry ? this.#session.until(entry, () => this.#session.holds(entry)) : Promise.resolve(false);
  }

  /**
   * Subscribes a socket to a topic, and waits until every later push to the topic finds it. In an
   * outage this follows the rule of `mayServe`. Rejects for an invalid or refused topic.
   *
   * Under a member rule it also waits until the user is listed, and rejects beyond the app's limit.
   * @overload
   * @param {Registration} registration
   * @param {string} topic 1 to 128 bytes, in an app up to 200
   * @param {{ members?: false }} [options]
   * @returns {Promise<boolean>} false if the socket is closed, or leaves the topic, first
   */
  /**
   * Joins a room, and returns the members that came before this user, the oldest first. The method
   * `member` of the client continues the list. After `missed`, join again. Rejects if the room has
   * no member rule, or more than 1,000 members.
   * @overload
   * @param {Registration} registration
   * @param {string} topic
   * @param {{ members: true }} options
   * @returns {Promise<string[] | false>} false also if a later such join replaces this one
   */
  /**
   * @param {Registration} registration
   * @param {string} topic
   * @param {{ members?: boolean }} [options]
   * @returns {Promise<string[] | boolean>}
   */
  join(registration, topic, options = {}) {
    checkNames(options, NAMES.join);
    this.#warnOfPattern(topic);
    return options.members ? this.#joinRoom(registration, topic) : this.#join(registration, topic, 'subscription');
  }

  /**
   * @param {Registration} registration
   * @param {string} topic
   */
  async #joinRoom(registration, topic) {
    const entry = this.#session.sockets.get(registration.serial);
    const wasSubscribed = entry?.topics?.has(topic);
    const isJoined = await this.#join(registration, topic, 'subscription');
    if (!isJoined || !entry?.topics?.has(topic)) return false;

    try {
      return await this.#session.rooms.watch(entry, topic);
    } catch (error) {
      if (!wasSubscribed) this.#session.leave(entry, topic);
      throw error;
    }
  }

  /** @param {string} topic */
  #warnOfPattern(topic) {
    if (this.#hasWarnedOfPattern || typeof topic !== 'string' || !topic.includes('*') || topicError(topic)) return;

    this.#hasWarnedOfPattern = true;
    const effect = 'its subscribers get only the pushes to exactly this name';
    this.#log.error(new Error(`the topic ${JSON.stringify(topic)} is no pattern: ${effect}`));
  }

  /**
   * @param {Registration} registration
   * @param {string} topic
   * @param {'subscription' | 'room'} kind
   */
  async #join({ serial }, topic, kind) {
    const error = topicError(topic);
    if (error) throw this.#log.refusal('topic', error);
    const session = this.#session;
    const entry = session.sockets.get(serial);
    if (!entry) return false;

    const membership = session.join(entry, topic);
    const isMember = () => entry.topics?.get(topic) === membership;
    await session.until(entry, () => {
      if (!isMember()) return true;
      const isConfirmed = membership.topic.state === 'joined';
      const isListed = kind === 'room' || session.members.isSettled(entry, topic);
      const isDecided = (isConfirmed && isListed) || session.isOutage;
      if (!isDecided || !session.admit(entry)) return false;

      membership.isEarly ||= !isConfirmed;
      membership.isAccepted = true;
      return true;
    });

    if (membership.refusal) throw membership.refusal;
    return isMember();
  }

  /**
   * Ends a subscription at once. Can be repeated.
   * @param {Registration} registration
   * @param {string} topic
   */
  leave({ serial }, topic) {
    const entry = this.#session.sockets.get(serial);
    if (entry) this.#session.leave(entry, topic);
  }

  /**
   * Pushes to all connections of a user. For all pushes, the key needs the role `push`.
   * @param {UserId} user
   * @param {Push} push
   * @param {OwnPushOptions} [options]
   */
  pushToUser(user, push, options) {
    return this.#push({ user }, push, options);
  }

  /**
   * Pushes to one connection.
   * @param {string} connection
   * @param {Push} push
   * @param {OwnPushOptions} [options]
   */
  pushToConnection(connection, push, options) {
    return this.#push({ connection }, push, options);
  }

  /**
   * Pushes to the subscribers of a topic.
   * @param {string} topic
   * @param {Push} push
   * @param {OwnPushOptions} [options]
   */
  pushToTopic(topic, push, options) {
    return this.#push({ topic }, push, options);
  }

  /**
   * Pushes to the subscribers of up to 256 topics. Each subscriber gets the message once.
   * @param {readonly string[]} topics
   * @param {Push} push
   * @param {OwnPushOptions} [options]
   */
  pushToTopics(topics, push, options) {
    return this.#push({ topics }, push, options);
  }

  /**
   * Pushes to the `onMessage` of the registry that has this session.
   * @param {string} session
   * @param {Push} push
   * @param {OwnPushOptions} [options]
   */
  pushToSession(session, push, options) {
    return this.#push({ session }, push, options);
  }

  /**
   * Pushes to every connection.
   * @param {Push} push
   * @param {OwnPushOptions} [options]
   */
  broadcast(push, options) {
    return this.#push({ all: true }, push, options);
  }

  /**
   * Calls the one connection of a user, and returns its answer, or the reason why there is none.
   * The key needs the role `push`.
   * @param {UserId} user
   * @param {string} event
   * @param {unknown} [data] any JSON value
   * @param {UserCallOptions} [options]
   * @returns {Promise<CallResult>}
   */
  call(user, event, data, options) {
    return callClient(this.#cluster, 'user', user, { event, data }, options);
  }

  /**
   * Calls one connection, like `call`.
   * @param {string} connection
   * @param {string} event
   * @param {unknown} [data] any JSON value
   * @param {ConnectionCallOptions} [options]
   * @returns {Promise<CallResult>}
   */
  callConnection(connection, event, data, options) {
    return callClient(this.#cluster, 'connection', connection, { event, data }, options);
  }

  /** Stops serving everybody, completes open pushes, and ends the session. */
  async close() {
    forgetClosed(this);
    this.#session.close();
    this.#closing ??= this.#link.close();
    await this.#closing;

    this.#cluster.close();
    this.#log.close();
  }

  /**
   * @param {Target} target
   * @param {Push} push
   * @param {OwnPushOptions | undefined} options
   * @returns {Promise<PushResult>}
   */
  #push(target, push, options) {
    try {
      checkPush(push, options, 'topics' in target ? NAMES.pushToList : NAMES.push, NAMES.ownPushOptions);
      if ('user' in target) target = { user: userName(target.user) };
      // The notice of a loss needs the list later, when the application may have changed it.
      if ('topics' in target && Array.isArray(target.topics)) target = { topics: [...target.topics] };
      if (!Object.values(target)[0]) throw new TypeError('a name is missing or empty');

      this.start();
      if (!this.#session.isClosed) return this.#link.push(target, push, options);

      const error = new SwitchboardError('unavailable', 'the registry is closed');
      const idempotencyKey = options?.idempotencyKey ?? randomUUID();
      return Promise.resolve({ outcome: 'unavailable', error, idempotencyKey });
    } catch (error) {
      return Promise.reject(error);
    }
  }
}

/**
 * Whether a session has a use without sockets and pushes: by its name, or for a callback.
 * @param {RegistrySettings} settings
 */
function isWantedWhenIdle({ gateway, onMessage, onDrain, onClusterLost, onClusterRegained }) {
  return [gateway, onMessage, onDrain, onClusterLost, onClusterRegained].some(Boolean);
}

function defaultName() {
  return `${hostname().slice(0, 64)}-${process.pid}-${randomBytes(4).toString('hex')}`;
}
