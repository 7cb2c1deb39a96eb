/** Emitter for a process without sockets. It pushes on a stream without a session. */
import { Cluster } from '../cluster.js';
import { NAMES } from '../options.js';
import { Log } from '../registry/log.js';
import { checkNames } from '../spelling.js';
import { EmitterLink } from './emitter-link.js';
import { encode, listOf } from './messages.js';
import { Outbox } from './outbox.js';
import { warnOfPrefix } from './prefix.js';
import { Routes } from './routes.js';

/**
 * @import { ClusterSettings } from '../cluster.js'
 * @import { Message, Room } from './messages.js'
 */

/** Events that Socket.IO keeps for itself. */
const RESERVED = ['connect', 'connect_error', 'disconnect', 'disconnecting', 'newListener', 'removeListener'];

/**
 * @typedef {object} OwnSettings
 * @property {string | readonly string[]} [targeted] patterns of `targeted` that all servers have
 * @property {(error: unknown) => void} [onError] learns of lost messages; default `console.error`
 * @typedef {OwnSettings & Pick<ClusterSettings, 'apis' | 'key' | 'app' | 'ca'>} EmitterSettings
 */

/**
 * @typedef {{ link: EmitterLink, routes: Routes, outbox: Outbox }} Sender
 * @typedef {Pick<Message, 'rooms' | 'except' | 'flags'> & { nsp: string }} Selection
 */

/**
 * Events for clients, in the form of Socket.IO: a function for each name.
 * @typedef {Record<string, any>} EventsMap
 */

/**
 * Sockets of one namespace, selected by rooms.
 * @template {EventsMap} [Events=Record<string, (...values: any[]) => void>]
 */
export class EmitterOperator {
  #sender;
  #selection;

  /**
   * @param {Sender} sender
   * @param {Selection} selection
   */
  constructor(sender, selection) {
    this.#sender = sender;
    this.#selection = selection;
  }

  /**
   * Selects another namespace.
   * @param {string} nsp
   * @returns {EmitterOperator<Events>}
   */
  of(nsp) {
    return new EmitterOperator(this.#sender, { nsp: nsp.startsWith('/') ? nsp : `/${nsp}` });
  }

  /** @param {Room | readonly Room[]} rooms */
  to(rooms) {
    return this.#with({ rooms: listOf([this.#selection.rooms ?? [], rooms].flat()) });
  }

  /** @param {Room | readonly Room[]} rooms */
  in(rooms) {
    return this.to(rooms);
  }

  /** @param {Room | readonly Room[]} rooms */
  except(rooms) {
    return this.#with({ except: [this.#selection.except ?? [], rooms].flat() });
  }

  /** @param {boolean} compress */
  compress(compress) {
    return this.#with({ flags: { ...this.#selection.flags, compress } });
  }

  get volatile() {
    return this.#with({ flags: { ...this.#selection.flags, volatile: true } });
  }

  /**
   * @template {keyof Events & string} Name
   * @param {Name} event
   * @param {Parameters<Events[Name]>} values
   */
  emit(event, ...values) {
    if (RESERVED.includes(event)) throw new Error(`"${event}" is a reserved event name`);
    this.#send({ kind: 'emit', ...this.#selection, data: withoutCallback([event, ...values]) });
    return true;
  }

  /** @param {Room | readonly Room[]} rooms */
  socketsJoin(rooms) {
    this.#send({ kind: 'join', ...this.#selection, data: [rooms].flat() });
    this.#sender.routes.noteJoin(this.#selection.nsp, this.#selection.rooms, [rooms].flat());
  }

  /** @param {Room | readonly Room[]} rooms */
  socketsLeave(rooms) {
    this.#send({ kind: 'leave', ...this.#selection, data: [rooms].flat() });
  }

  disconnectSockets(close = false) {
    this.#send({ kind: 'disconnect', ...this.#selection, data: close });
  }

  /**
   * @param {string} event
   * @param {unknown[]} values
   */
  serverSideEmit(event, ...values) {
    this.#send({ kind: 'server', nsp: this.#selection.nsp, data: withoutCallback([event, ...values]) });
  }

  /** Counters of the messages. An emitter has no session, and so no state. */
  status() {
    return this.#sender.outbox.status();
  }

  /** Waits until the servers have all messages so far, or their loss is reported. */
  async flush() {
    await this.#sender.outbox.flush();
    this.#sender.outbox.reportLosses();
  }

  /** Flushes, and closes the connections to the cluster. */
  async close() {
    do await this.flush();
    while (!this.#sender.outbox.isIdle);

    this.#sender.outbox.close();
    this.#sender.link.close();
  }

  /**
   * @param {Partial<Selection>} change
   * @returns {EmitterOperator<Events>}
   */
  #with(change) {
    return new EmitterOperator(this.#sender, { ...this.#selection, ...change });
  }

  /** @param {Message} message */
  #send(message) {
    this.#sender.outbox.add(this.#sender.routes.to(this.#selection.nsp, message.rooms), encode(message));
  }
}

/**
 * All sockets of the main namespace.
 * @template {EventsMap} [Events=Record<string, (...values: any[]) => void>]
 * @extends {EmitterOperator<Events>}
 */
export class Emitter extends EmitterOperator {
  /** @param {EmitterSettings} settings */
  constructor(settings) {
    checkNames(settings, NAMES.emitter);
    const { apis, key, app, ca, targeted, onError } = settings;
    const cluster = new Cluster({ apis, key, app, ca });
    const log = new Log(onError);
    warnOfPrefix(key, log.error);

    const link = new EmitterLink(cluster, log);
    super({ link, routes: new Routes(targeted), outbox: new Outbox(link, log.error, false) }, { nsp: '/' });
  }
}

/** @param {unknown[]} values */
function withoutCallback(values) {
  if (typeof values.at(-1) === 'function') throw new Error('an emitter gets no acknowledgements');
  return values;
}
