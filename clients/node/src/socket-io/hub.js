/** Part of the adapter that all namespaces of a server share: the session, and its messages. */
import { setTimeout as sleep } from 'node:timers/promises';
import { SwitchboardError } from '../errors.js';
import { CUTOFFS } from '../registry/dispatch.js';
import { Registry, internalsOf } from '../registry/registry.js';
import { EncodedPush, beganField } from '../registry/stream-pushes.js';
import { Agreement } from './agreement.js';
import { JoinWaits } from './join-waits.js';
import { EVENT, encode, isPatterns, restore } from './messages.js';
import { Outbox, pushOf } from './outbox.js';
import { Reassembly } from './parts.js';
import { Questions } from './questions.js';
import { recordsIn } from './records.js';
import { BASE, Routes, UNLISTED, isAddress, namespaceTopic, newAddress } from './routes.js';
import { Shutdown, closedError } from './shutdown.js';

/**
 * @import { Socket } from 'socket.io'
 * @import { RegistryStatus } from '../registry/health.js'
 * @import { Registration } from '../registry/registration.js'
 * @import { AdapterSettings } from './index.js'
 * @import { Message } from './messages.js'
 * @import { OnReceipt, OutboxStatus, OutgoingBatch, Result } from './outbox.js'
 */

/** Default time for the answers of other servers, as in the adapter for Redis. */
const REQUESTS_TIMEOUT_MS = 5000;

/** Longest wait of the first sockets for the agreement on patterns. */
const AGREEMENT_MS = 500;

/** Most unconfirmed topics that a message names. */
const JOINING_MAX = 32;

/**
 * @typedef {RegistryStatus & OutboxStatus} AdapterStatus
 * @typedef {(answer: Message) => void} Reply does nothing for a message that is no question
 * @typedef {object} Namespace
 * @property {(message: Message, reply: Reply, cutoff?: number) => void} receive only a late
 *   message has a cutoff
 * @property {(topic: string) => number} countUnlisted
 * @property {() => Iterable<Socket>} localSockets
 */

export class Hub {
  /** @type {Map<string, Namespace>} */
  #namespaces = new Map();
  #address = newAddress();
  #reassembly = new Reassembly();
  #questions = new Questions({
    isGone: (session) => this.#isGone(session),
    onMalformed: (message) => this.#reportMalformed(message),
  });
  /** Sockets that are about to get `onMissed`. @type {Set<Socket>} */
  #toNotify = new Set();
  #outbox;
  #agreement;
  #ready;
  #registrySettings;
  /** Registry that carries the messages. After the close it is one of the shutdown. */
  #carrier;
  /** @type {Shutdown | undefined} */
  #shutdown;

  /** @param {AdapterSettings} settings */
  constructor(settings) {
    const { user, targeted, requestsTimeout = REQUESTS_TIMEOUT_MS, joinWaitMs, onMissed, ...ofRegistry } = settings;
    this.user = user;
    this.onMissed = onMissed;
    this.requestsTimeout = requestsTimeout;
    this.routes = new Routes(targeted);

    this.#registrySettings = { ...ofRegistry, onMessage: this.#receive.bind(this) };
    this.registry = new Registry(this.#registrySettings);
    this.internals = internalsOf(this.registry);
    this.#carrier = { registry: this.registry, ...this.internals };
    this.internals.session.topics.countUnlisted = this.#countUnlisted.bind(this);
    this.joinWaits = new JoinWaits(this.internals.session, (topics) => this.#announce(topics), joinWaitMs);

    const send = this.#transmit.bind(this);
    const isUp = () => !this.isClosed && this.internals.session.isFullyGranted;
    this.#outbox = new Outbox({ send, isUp, splitsFrom: 0 }, this.internals.log.error, true);

    const exchange = () => this.ask([BASE], this.#patterns('patterns'));
    this.#agreement = new Agreement(this.routes, { exchange, isGone: (session) => this.#isGone(session) });
    this.#ready = this.#start();
  }

  get isClosed() {
    return this.internals.session.isClosed;
  }

  get isClosing() {
    return this.#shutdown !== undefined;
  }

  /** @returns {AdapterStatus} */
  status() {
    return { ...this.registry.status(), ...this.#outbox.status() };
  }

  /**
   * Waits through any outage until the messages of a namespace find this server.
   * @param {string} name
   */
  async ready(name) {
    const { session } = this.internals;
    const topics = [this.#address, namespaceTopic(name)];

    await this.#ready;
    return session.until(undefined, () => topics.every((topic) => session.topics.isJoined(topic)));
  }

  /** Completes the messages so far, and ends the session. Can be repeated. */
  close() {
    this.#agreement.close();
    this.#questions.endExchanges(closedError());
    this.#shutdown ??= new Shutdown(this.registry, {
      outbox: this.#outbox,
      questions: this.#questions,
      timeoutMs: this.requestsTimeout,
      reopen: () => this.#reopen(),
    });
    return this.#shutdown.completed();
  }

  /**
   * Passes the messages of a namespace to its adapter.
   * @param {string} name
   * @param {Namespace} namespace
   * @returns {{ ready: Promise<unknown>, close: () => Promise<void> }}
   */
  open(name, namespace) {
    this.#namespaces.set(name, namespace);
    const holder = this.#holder(() => {
      if (name !== '/') this.tellMissed(namespace.localSockets());
    });

    const close = async () => {
      if (this.#namespaces.get(name) === namespace) this.#namespaces.delete(name);
      this.registry.unregister(holder);
      if (this.#namespaces.size === 0 || this.isClosing) await this.close();
    };
    return { ready: Promise.all([this.#ready, this.join(holder, namespaceTopic(name))]), close };
  }

  /**
   * Joins a topic. Until that is confirmed, each message asks its receivers for a detour, because
   * their clients may answer it at once.
   * @param {Registration} registration
   * @param {string} topic
   * @returns {Promise<boolean>} never rejects; the registry logs a refusal
   */
  async join(registration, topic) {
    this.routes.joining.set(topic, (this.routes.joining.get(topic) ?? 0) + 1);
    const isJoined = await this.internals.join(registration, topic).catch(() => false);

    const others = (this.routes.joining.get(topic) ?? 1) - 1;
    if (others > 0) this.routes.joining.set(topic, others);
    else this.routes.joining.delete(topic);
    return isJoined;
  }

  /**
   * Sends a message to the other servers with one of these topics.
   * @param {readonly string[]} topics
   * @param {Message} message
   * @param {OnReceipt} [onReceipt]
   */
  send(topics, message, onReceipt) {
    this.#shutdown?.expectMessage();
    if (this.routes.joining.size > 0) message.joining = [this.#address, ...this.#someJoining(topics)];
    this.#outbox.add(topics, encode(message, true), onReceipt);
  }

  /**
   * Sends a question, and collects one answer of each server.
   * @param {readonly string[]} topics
   * @param {Message} message
   * @param {number} [timeoutMs]
   */
  ask(topics, message, timeoutMs = this.requestsTimeout) {
    return this.#questions.collect(message, this.#sender(topics, message), timeoutMs);
  }

  /**
   * Sends an emit that clients acknowledge, and returns the number of servers that got it.
   * @param {readonly string[]} topics
   * @param {Message} message
   * @param {number} timeoutMs
   * @param {Parameters<Questions['acknowledge']>[3]} operator
   */
  askClients(topics, message, timeoutMs, operator) {
    const report = (/** @type {any} */ error) => this.#outbox.lose(1, error);
    return this.#questions.acknowledge(message, this.#sender(topics, message), timeoutMs, operator, report);
  }

  /**
   * Tells the application, once for all notices that arrive together.
   * @param {Iterable<Socket>} sockets
   */
  tellMissed(sockets) {
    const wasEmpty = this.#toNotify.size === 0;
    for (const socket of sockets) this.#toNotify.add(socket);
    if (!wasEmpty || this.#toNotify.size === 0) return;

    setImmediate(() => {
      const behind = [...this.#toNotify].filter(({ connected }) => connected);
      const { log } = this.internals;
      this.#toNotify.clear();

      const line = `${behind.length} sockets may have missed emits of other servers; set onMissed to tell them`;
      if (this.onMissed) {
        for (const socket of behind) log.guard(() => this.onMissed?.(socket));
      } else if (behind.length > 0) {
        log.error(new SwitchboardError('unknown', line));
      }
    });
  }

  /**
   * Reports a message that a client of a gateway has published. An event has no place for its
   * sender, so the receivers would take it for an emit of a server.
   * @param {import('../registry/deliveries.js').Message} push
   */
  reportPublished({ from, topic }) {
    const line = `the adapter drops messages that clients publish, such as one of ${from?.user} to ${topic}`;
    this.internals.log.refusal('published', new SwitchboardError('forbidden', line));
  }

  async #start() {
    const holder = this.#holder(() => {
      this.tellMissed([...this.#namespaces.values()].flatMap((namespace) => [...namespace.localSockets()]));
      if (!this.isClosing) this.#agreement.exchange();
    });

    this.registry.start();
    const mayBeAsked = this.routes.patterns.includes('*') || this.internals.join(this.#holder(), UNLISTED).catch(ignore);
    // Answers find this process only after that.
    await Promise.all([this.join(holder, BASE), this.join(this.#holder(), this.#address), mayBeAsked]);
    if (this.isClosing) return;

    this.#outbox.resume();
    if (!this.isClosed) await Promise.race([this.#agreement.exchange(), sleep(AGREEMENT_MS, 0, { ref: false })]);
  }

  /** @param {string[]} topics */
  #countUnlisted(topics) {
    const namespaces = [...this.#namespaces.values()];
    return topics.map((topic) => namespaces.reduce((sum, namespace) => sum + namespace.countUnlisted(topic), 0));
  }

  /** Opens a session with only the address of this server. A successor may have its name by now. */
  #reopen() {
    const { apis, key, app, application, ca, leaseMs, onMessage, onError, onRecovery } = this.#registrySettings;
    const registry = new Registry({ apis, key, app, application, ca, leaseMs, onMessage, onError, onRecovery });
    this.#carrier = { registry, ...internalsOf(registry) };

    const { session } = this.#carrier;
    registry.join(this.#holder(ignore, this.#carrier), this.#address).catch(ignore);
    registry.start();
    return { registry, ready: session.until(undefined, () => session.topics.isJoined(this.#address)) };
  }

  /** @param {() => void} [missed] */
  #holder(missed = ignore, internals = this.internals) {
    return internals.addAnonymous('holder', { push: () => false, close() {}, missed });
  }

  /**
   * Asks all servers for a detour, because the directory is slow with these topics.
   * @param {Iterable<string>} topics
   */
  #announce(topics) {
    const message = encode({ kind: 'joining', joining: [this.#address, ...topics] });
    return new Promise((resolve) => this.#outbox.add([BASE], message, resolve));
  }

  /**
   * Unconfirmed topics for a message: all, or else its own and the oldest others.
   * @param {readonly string[]} topics
   */
  #someJoining(topics) {
    const some = new Set(topics.filter((topic) => this.routes.joining.has(topic)));
    for (const topic of this.routes.joining.keys()) {
      some.add(topic);
      if (some.size >= JOINING_MAX) break;
    }
    return some;
  }

  /**
   * @param {readonly string[]} topics
   * @param {Message} message
   * @returns {import('./questions.js').Send}
   */
  #sender(topics, message) {
    return (id, onReceipt) => this.send(topics, { ...message, ask: [this.#address, id] }, onReceipt);
  }

  /**
   * @param {'patterns' | 'answer'} kind
   * @returns {Message}
   */
  #patterns(kind) {
    return { kind, data: this.routes.patterns, from: this.registry.session, records: true };
  }

  /**
   * @param {OutgoingBatch[]} batches
   * @param {(batch: OutgoingBatch, result: Result) => void} settle
   */
  #transmit(batches, settle) {
    for (const batch of batches) {
      const push = pushOf(batch, !batch.onReceipt, beganField(batch.until));
      const pushed = this.#carrier.session.isClosed ? Promise.reject(closedError()) : this.#carrier.push(push);
      pushed.then(
        (result) => settle(batch, result),
        (error) => settle(batch, { outcome: 'refused', error }),
      );
    }
  }

  /** @param {string} session */
  async #isGone(session) {
    if (this.#carrier.session.isClosed) return false;

    const ping = new EncodedPush(`"session":${JSON.stringify(session)},"event":"${EVENT}"`, '[]');
    const result = await this.#carrier.push(ping).catch(() => undefined);
    return result?.outcome === 'offline';
  }

  /** @param {import('../registry/deliveries.js').Message} push */
  #receive(push) {
    const { event, data } = push;
    if (event !== EVENT) return;

    const cutoff = CUTOFFS.get(push);
    if (Array.isArray(data)) {
      for (const message of data) this.#take(cutoff, message);
    } else if (Buffer.isBuffer(data)) {
      for (const [message, bytes] of recordsIn(data)) this.#take(cutoff, message, bytes);
    }
  }

  /**
   * @param {number | undefined} cutoff
   * @param {Message} message
   * @param {Buffer} [bytes] of its record
   */
  #take(cutoff, message, bytes) {
    try {
      if (message.kind !== 'part') return this.#dispatch(restore(message, bytes), cutoff);

      const whole = this.#reassembly.add(message.data, bytes ?? Buffer.from(message.data[3], 'base64'));
      if (whole && bytes) {
        for (const record of recordsIn(whole)) this.#take(cutoff, ...record);
      } else if (whole) {
        this.#take(cutoff, JSON.parse(whole.toString()));
      }
    } catch (error) {
      this.internals.log.error(error);
    }
  }

  /**
   * @param {Message} message
   * @param {number | undefined} cutoff
   */
  #dispatch(message, cutoff) {
    const { kind, nsp = '/', joining } = message;
    if (joining) {
      for (const topic of joining.slice(1)) this.routes.detour(topic, [joining[0]]);
    }

    if (kind === 'answer' || kind === 'ack') return this.#questions.take(message);
    if (kind === 'missed') return this.internals.tellMissed(message.data);

    const reply = this.#replier(message);
    if (kind === 'patterns') {
      if (!isPatterns(message.data)) return this.#reportMalformed(message);
      this.#agreement.note(message);
      return reply(this.#patterns('answer'));
    }

    const namespace = this.#namespaces.get(nsp);
    if (namespace) namespace.receive(message, reply, cutoff);
    else reply({ kind: 'answer', absent: true });
  }

  /**
   * Way back to the sender of a question. The sender knows this server by the session that got the
   * question, even if a client or a handler answers during a later one.
   * @param {Message} question
   * @returns {Reply}
   */
  #replier({ ask }) {
    if (!ask || !isAddress(ask[0])) return ignore;

    const [address, re] = ask;
    const from = this.registry.session;
    return (answer) => this.send([address], { ...answer, re, from });
  }

  /** @param {Message} message */
  #reportMalformed({ kind, from }) {
    const line = `the adapter drops a malformed message (${kind}) of the session ${from}`;
    this.internals.log.refusal('malformed', new SwitchboardError('bad_request', line));
  }
}

function ignore() {}
