/**
 * Registry of the users of a WebSocket server of your own.
 *
 * One request at a time sends all changes, renews the lease, and brings back which sockets to
 * close. A failed request is sent again, so no change is lost, and none takes effect twice.
 */
import { randomUUID } from 'node:crypto';
import { callClient } from './calls.js';
import { Cluster, pause } from './cluster.js';
import { Deliveries } from './deliveries.js';
import { json } from './encoding.js';
import { OpenCalls } from './open-calls.js';
import { NAMES } from './options.js';
import { checkNames } from './spelling.js';

/**
 * @import { CallResult, ConnectionCallOptions, UserCallOptions } from './calls.js'
 * @import { ClusterSettings } from './cluster.js'
 * @import { Client, Receipt } from './deliveries.js'
 */

/** Pause after an error, and while a user waits for another server. */
const RETRY_MS = 100;

/** Time without results after which users with the policy `multi` are served unregistered. */
const OUTAGE_MS = 3000;

/** Maximum number of changes in one request. */
const CHANGES_MAX = 500;

/** Default maximum of open calls to all sockets. */
const CALLS_MAX = 10_000;

/** Maximum sizes in bytes: of a user, device or address, of metadata, and of a close reason. */
const BYTES_MAX = { name: 255, meta: 4096, reason: 123 };

/**
 * @typedef {object} RegistrySettings
 * @property {string} gateway name of this server, unique in the cluster
 * @property {string} deliverUrl URL at which this server passes POST requests to `deliver`
 * @property {string} [url] URL for clients, which other servers get as that of an `owner`
 * @property {number} [callsMax] maximum open calls to all sockets; default 10,000
 * @property {number} [leaseMs] time after which a silent server leaves the directory; default 3,000
 * @property {() => void} [onDrain] sends all clients away, when an operator drains this server
 * @property {(error: unknown) => void} [onError] logs a failure; default `console.error`
 */

/**
 * @typedef {object} RegisterOptions
 * @property {string} [device]
 * @property {string} [remote] address of the client
 * @property {Record<string, unknown>} [meta] metadata that lookups show
 * @property {'multi' | 'newest_wins' | 'oldest_wins'} [policy] default `multi`
 * @property {'user' | 'device'} [per] scope of the policy; default `user`
 * @property {number} [max] connections in the cluster, with `multi`; default 16
 */

/**
 * Connection that has the place of a refused socket.
 * @typedef {object} Owner
 * @property {string} connection
 * @property {string} gateway
 * @property {string} [url] `url` of its server, if that has one
 * @property {string | null} device
 * @property {number} granted
 * @property {boolean} live false if its session has ended, or if it waits for the place itself
 */

/**
 * Registered socket.
 * @typedef {object} Registration
 * @property {number} serial
 * @property {number} [since] revision of the latest grant; higher for each new owner of a user
 * @property {Owner} [owner] after a refusal with `conflict`: the connection that has the place
 */

/**
 * @typedef {RegisterOptions & { user: string }} Fields
 * @typedef {Registration & { fields: Fields, client: Client, granted: boolean, served: boolean }}
 *   Entry `served`: the application may have confirmed the connection to its client
 * @typedef {{ code: string, message: string, temporary: boolean, owner?: Owner }} Failure
 * @typedef {{ op: 'register' | 'unregister', serial: number }} Operation
 */

/** Session of one server in the directory. It starts at once, and lasts until `close`. */
export class Registry {
  #cluster;
  #identity;
  #onDrain;
  #onError;
  #deliveries;
  #calls;
  /** @type {string | undefined} */
  #session;
  #serial = 0;
  #serveUntil = 0;
  #draining = false;
  #closing = false;
  /** Whether requests have had no results for `OUTAGE_MS`. */
  #isOutage = false;
  /** @type {NodeJS.Timeout | undefined} */
  #outageTimer;
  /** @type {Map<number, Entry>} */
  #open = new Map();
  /** Serials that wait for another server to release their user. @type {Set<number>} */
  #pending = new Set();
  /** Operations that no request has carried yet, by serial. @type {Map<number, Operation>} */
  #unsent = new Map();
  /** Operations that are repeated until they have results. @type {Operation[]} */
  #inFlight = [];
  #wake = () => {};
  /** @type {((value?: unknown) => void)[]} */
  #waiters = [];
  #running;

  /** @param {RegistrySettings & Pick<ClusterSettings, 'apis' | 'key' | 'ca'>} settings */
  constructor(settings) {
    checkNames(settings, NAMES.registry);
    const { apis, key, ca, gateway, url, deliverUrl, leaseMs = 3000, onDrain, onError = logError } = settings;
    this.#calls = new OpenCalls(settings.callsMax ?? CALLS_MAX, onError);
    // Half a lease leaves time for a second request.
    this.#cluster = new Cluster({ apis, key, ca, attemptMs: leaseMs / 2, deadlineMs: leaseMs });
    this.#identity = { gateway, nonce: randomUUID(), url, deliver_url: deliverUrl, lease_ms: leaseMs };
    this.#onDrain = onDrain;
    this.#onError = onError;
    this.#deliveries = new Deliveries(onError);
    this.#running = this.#run();
  }

  /** Whether an operator drains this server, which then should accept no clients. */
  get draining() {
    return this.#draining;
  }

  /**
   * Registers the user of a new socket. Throws a `TypeError` for an invalid user or option.
   * @param {string} user 1 to 255 bytes
   * @param {Client} client
   * @param {RegisterOptions} [options]
   * @returns {Registration}
   */
  register(user, client, options = {}) {
    if (this.#closing) throw new Error('the registry is closed');
    checkNames(options, NAMES.registration);
    const entry = { fields: checked(user, options), serial: ++this.#serial, client, granted: false, served: false };
    this.#open.set(entry.serial, entry);
    this.#unsent.set(entry.serial, registration(entry));
    this.#wake();
    return entry;
  }

  /**
   * Unregisters a closed socket. Can be repeated.
   * @param {Registration} registration
   */
  unregister({ serial }) {
    if (!this.#open.delete(serial)) return;
    this.#pending.delete(serial);
    this.#calls.disconnect(serial);
    // A socket that comes and goes during an outage leaves nothing in the queue.
    if (!this.#unsent.delete(serial)) this.#unsent.set(serial, { op: 'unregister', serial });
    this.#wake();
  }

  /**
   * Waits until the user is registered, so that every later push finds the socket, and this server
   * may serve the user. Call this before you greet a client, and before you handle its messages.
   *
   * If the cluster decides nothing for 3 s, a user with the policy `multi` is served unregistered,
   * and the client gets `missed` after its registration.
   * @param {Registration} registration
   * @returns {Promise<boolean>} false if the socket is closed or refused, or the user is elsewhere
   */
  mayServe({ serial }) {
    return this.#until(serial, (entry) => {
      const mayServe = this.#serves(entry) && (entry.served || this.#isOutage);
      entry.served ||= mayServe;
      return mayServe;
    });
  }

  /**
   * Waits like `mayServe`, but through any outage: the result is true only for a registered user.
   * @param {Registration} registration
   * @returns {Promise<boolean>}
   */
  registered({ serial }) {
    return this.#until(serial, (entry) => entry.granted && performance.now() < this.#serveUntil);
  }

  /**
   * Handles the JSON of a request to the `deliverUrl`, and returns the JSON of the response.
   * @param {any} body
   * @param {AbortSignal} [signal] aborts when the connection of the request closes, which is how
   *   the caller of a call gives up
   * @returns {Promise<object>}
   */
  async deliver(body, signal) {
    if (body.call) return { call: await this.#takeCall(body.call, signal) };
    if (body.type === 'release') this.#release(body);
    else if (body.missed) this.#tellMissed(body.missed);
    else return body.all || body.topic !== undefined ? this.#broadcast(body) : this.#push(body);
    return { results: [] };
  }

  /**
   * Calls the one connection of a user, and returns its answer, or the reason why there is none.
   * The key needs the role `push`.
   * @param {string} user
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

  /** Stops serving everybody, and takes this server out of the directory. */
  async close() {
    this.#closing = true;
    this.#open.clear();
    this.#calls.disconnectAll();
    this.#wake();
    await this.#running;
  }

  /**
   * Waits until a condition holds for a socket. Returns false if the socket is closed before that.
   * @param {number} serial
   * @param {(entry: Entry) => boolean} holds
   */
  async #until(serial, holds) {
    for (let entry; (entry = this.#open.get(serial));) {
      if (holds(entry)) return true;
      await new Promise((resolve) => this.#waiters.push(resolve));
    }
    return false;
  }

  async #run() {
    let trouble = '';
    while (!this.#closing) {
      try {
        await this.#idle(await this.#sync());
        trouble = '';
      } catch (error) {
        if (trouble !== `${error}`) this.#onError(error);
        trouble = `${error}`;
        this.#resumeWaiters();
        await pause(RETRY_MS);
      }
    }
    this.#endOutage();
    this.#resumeWaiters();
    // Without this request, the users would be online until the lease is over.
    const end = { method: 'DELETE', path: `/v1/sessions/${this.#session}`, body: json({ fenced: true }) };
    if (this.#session) await this.#cluster.call(end).catch(this.#onError);
    this.#cluster.close();
  }

  /**
   * Sends one request, and acts on its response.
   * @returns {Promise<number>} longest pause before the next request
   */
  async #sync() {
    if (this.#inFlight.length === 0) this.#inFlight = this.#takeUnsent();
    const pending = [...this.#pending].slice(0, CHANGES_MAX);
    const body = json({ ...this.#identity, session: this.#session, ops: this.#inFlight, pending });
    this.#outageTimer ??= setTimeout(() => this.#beginOutage(), OUTAGE_MS);
    const sent = performance.now(); // the lease counts from here
    const answer = await this.#cluster.attempt({ method: 'POST', path: '/v1/sessions:sync', body });
    this.#serveUntil = sent + answer.serve_ms;
    if (answer.session === this.#session) this.#apply(answer, pending);
    else this.#restart(answer.session);
    const wasDraining = this.#draining;
    this.#draining = answer.draining;
    if (answer.draining && !wasDraining) this.#guard(() => this.#onDrain?.());
    this.#resumeWaiters();
    if (!answer.error) return answer.renew_every_ms;
    this.#cluster.rotate();
    throw new Error(answer.error.message);
  }

  #beginOutage() {
    this.#isOutage = true;
    this.#resumeWaiters();
  }

  #endOutage() {
    clearTimeout(this.#outageTimer);
    this.#outageTimer = undefined;
    this.#isOutage = false;
  }

  #takeUnsent() {
    const operations = [];
    for (const [serial, operation] of this.#unsent) {
      this.#unsent.delete(serial);
      if (operations.push(operation) === CHANGES_MAX) break;
    }
    return operations;
  }

  /**
   * @param {{ results: {}[], error?: Failure, granted: (number | null)[], requests: any[] }} answer
   * @param {number[]} pending
   */
  #apply({ results, error, granted, requests }, pending) {
    if (!error) {
      this.#endOutage();
      this.#inFlight.splice(0).forEach(({ serial }, index) => this.#settle(serial, results[index] ?? {}));
    }
    pending.forEach((serial, index) => this.#settle(serial, { granted: granted[index] }));
    for (const request of requests) this.#release(request);
  }

  /**
   * Registers all open sockets in a new session.
   * @param {string} session
   */
  #restart(session) {
    this.#session = session;
    if (this.#open.size === 0) this.#endOutage();
    this.#pending.clear();
    this.#inFlight = [];
    this.#unsent.clear();
    for (const entry of this.#open.values()) {
      entry.granted = false;
      this.#unsent.set(entry.serial, registration(entry));
    }
    // The connections of these calls have ended with their session.
    this.#calls.disconnectAll();
  }

  /**
   * Notes the result of a registration.
   * @param {number} serial
   * @param {{ granted?: number | null, pending?: true, error?: Failure }} result
   */
  #settle(serial, { granted, pending, error }) {
    const entry = this.#open.get(serial);
    if (!entry) return;
    if (error) {
      entry.owner = error.owner;
      this.#evict(entry, error.temporary ? 1013 : 4004, error.code);
    } else if (granted) {
      // Between two sessions, and before the first grant, no push was sent here.
      const wasOffline = entry.served && !entry.granted;
      Object.assign(entry, { granted: true, served: true, since: granted });
      this.#pending.delete(serial);
      if (wasOffline) this.#guard(() => entry.client.missed());
    } else if (pending) {
      this.#pending.add(serial);
    }
  }

  /**
   * @param {any} call
   * @param {AbortSignal} [signal]
   */
  #takeCall(call, signal) {
    const target = this.#target(this.#find(call.connection));
    return 'status' in target ? target : this.#calls.pass(call, target, signal);
  }

  /** @param {any} push */
  async #push(push) {
    /** @type {string[]} */
    const ids = push.connections ?? [];
    const receipts = await this.#deliveries.write(
      push,
      ids.map((id) => this.#target(this.#find(id))),
    );
    return { results: receipts.map((receipt, index) => ({ connection: ids[index], ...receipt })) };
  }

  /** @param {any} push */
  async #broadcast(push) {
    /** @type {{ all?: boolean, except?: string[], devices?: string[] }} */
    const { all, except = [], devices = [] } = push;
    const excepted = new Set(except.map((id) => this.#find(id)));
    // The registry joins no topics.
    const meant = (all ? [...this.#open.values()] : []).filter(
      ({ fields }) => devices.length === 0 || devices.includes(fields.device ?? ''),
    );
    const targets = meant.filter((entry) => !excepted.has(entry)).map((entry) => this.#target(entry));
    const receipts = await this.#deliveries.write(push, targets);
    const count = (/** @type {string} */ status) => receipts.filter((receipt) => receipt.status === status).length;
    const [acked, delivered] = [count('acked'), count('acked') + count('written')];
    return { delivered, acked, failed: receipts.length - delivered, excepted: meant.length - targets.length };
  }

  /**
   * @param {Entry | undefined} entry
   * @returns {Entry | Receipt}
   */
  #target(entry) {
    if (!entry) return { status: 'gone' };
    return this.#serves(entry) ? entry : { status: 'fenced' };
  }

  /** @param {{ connections?: string[], all?: boolean }} notice */
  #tellMissed({ connections = [], all }) {
    for (const entry of all ? [...this.#open.values()] : connections.map((id) => this.#find(id))) {
      if (entry) this.#guard(() => entry.client.missed());
    }
  }

  /** @param {Entry} entry */
  #serves({ fields: { policy = 'multi' }, granted }) {
    return policy === 'multi' || (granted && performance.now() < this.#serveUntil);
  }

  /**
   * Finds a socket by the ID of its connection: the number of the session, and the serial.
   * @param {string} id
   */
  #find(id) {
    const [, session, serial] = id.split('-');
    return this.#session === `s-${session}` ? this.#open.get(Number(serial)) : undefined;
  }

  /** @param {{ connection: string, code: number, reason?: string }} request */
  #release({ connection, code, reason = '' }) {
    const entry = this.#find(connection);
    if (entry) this.#evict(entry, code, reason);
  }

  /**
   * Stops serving a socket, and then closes it.
   * @param {Entry} entry
   * @param {number} code
   * @param {string} reason
   */
  #evict(entry, code, reason) {
    this.unregister(entry);
    const { read } = new TextEncoder().encodeInto(reason, new Uint8Array(BYTES_MAX.reason));
    this.#guard(() => entry.client.close(code, reason.slice(0, read)));
  }

  /**
   * Calls the application. Its failure must not keep other clients from their results.
   * @param {() => unknown} callback
   */
  #guard(callback) {
    (async () => callback())().catch(this.#onError);
  }

  #resumeWaiters() {
    for (const resume of this.#waiters.splice(0)) resume();
  }

  /**
   * Waits for the next change, or until the next renewal is due.
   * @param {number} renewEveryMs
   */
  async #idle(renewEveryMs) {
    if (this.#unsent.size > 0 || this.#closing) return;
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, this.#pending.size > 0 ? RETRY_MS : renewEveryMs);
      this.#wake = () => resolve(clearTimeout(timer));
    });
  }
}

/**
 * With `since`, a later session does not take the user from a newer socket.
 * @param {Entry} entry
 * @returns {Operation & { since?: number }}
 */
function registration({ serial, since, fields }) {
  return { op: 'register', serial, since, ...fields };
}

/**
 * Fields of a registration. The cluster refuses a whole request for one malformed operation, which
 * would hold up all other users.
 * @param {string} user
 * @param {RegisterOptions} options
 */
function checked(user, { device, remote, meta, policy, per, max }) {
  const isName = (/** @type {unknown} */ name) => typeof name === 'string' && Buffer.byteLength(name) <= BYTES_MAX.name;
  const metaText = JSON.stringify(meta ?? {});
  const validity = {
    user: isName(user) && user !== '',
    device: isName(device ?? ''),
    remote: isName(remote ?? ''),
    meta: metaText.startsWith('{') && Buffer.byteLength(metaText) <= BYTES_MAX.meta,
    policy: [undefined, 'multi', 'newest_wins', 'oldest_wins'].includes(policy),
    per: [undefined, 'user', 'device'].includes(per),
    max: max === undefined || (Number.isInteger(max) && max > 0 && max < 2 ** 32),
  };
  for (const [name, isValid] of Object.entries(validity))
    if (!isValid) throw new TypeError(`${name}: invalid or too long`);
  const names = { user: user.toWellFormed(), device: device?.toWellFormed(), remote: remote?.toWellFormed() };
  return { ...names, meta: meta ? JSON.parse(metaText) : undefined, policy, per, max };
}

/** @param {unknown} error */
function logError(error) {
  console.error(`Switchboard: ${error}`);
}
