/** Adapter of one namespace. It works on its own sockets at once, and tells the other servers. */
import { Adapter } from 'socket.io-adapter';
import { Member, refusal } from './member.js';
import { namespaceTopic } from './routes.js';

/**
 * @import { Socket } from 'socket.io'
 * @import { BroadcastOptions } from 'socket.io-adapter'
 * @import { Hub, Reply } from './hub.js'
 * @import { Message } from './messages.js'
 */

/** Type of a packet with an event. */
const EVENT_PACKET = 2;

export class SwitchboardAdapter extends Adapter {
  #hub;
  #link;
  /** Sockets that have passed the middlewares. @type {Map<string, Member>} */
  #members = new Map();
  /** Servers of the latest `broadcastWithAck`. @type {Promise<number> | undefined} */
  #askedServers;
  #isClosed = false;

  /**
   * @param {any} nsp
   * @param {Hub} hub
   */
  constructor(nsp, hub) {
    super(nsp);
    this.#hub = hub;
    const localSockets = () => nsp.sockets.values();
    this.#link = hub.open(nsp.name, { receive: this.#receive.bind(this), localSockets });

    // No public hook follows all middlewares.
    const { run } = Object.getPrototypeOf(nsp);
    nsp.run = (/** @type {Socket} */ socket, /** @type {(error?: Error) => void} */ next) =>
      run.call(nsp, socket, (/** @type {Error} */ error) => {
        if (error) this.#conclude(socket, next, error);
        else this.#admit(socket, next);
      });
  }

  /** Session of this server, for calls and pushes of its own. */
  get registry() {
    return this.#hub.registry;
  }

  /** @override */
  async close() {
    this.#isClosed = true;
    await this.#link.close();
  }

  /**
   * @override
   * @param {string} id
   * @param {Set<string>} rooms
   * @returns {Promise<void> | void}
   */
  addAll(id, rooms) {
    const member = this.#members.get(id);
    // The hold of the packets begins before a listener of `join-room` can send one.
    const joined = member?.join(rooms);
    super.addAll(id, rooms);
    if (rooms.has(id) && this.nsp.sockets.has(id)) member?.connect();
    return joined;
  }

  /**
   * @override
   * @param {string} id
   * @param {string} room
   */
  del(id, room) {
    this.#members.get(id)?.leave(room);
    return super.del(id, room);
  }

  /**
   * @override
   * @param {string} id
   */
  delAll(id) {
    super.delAll(id);
    this.#members.get(id)?.end();
    this.#members.delete(id);
  }

  /**
   * @override
   * @param {any} packet
   * @param {BroadcastOptions} options
   */
  broadcast(packet, options) {
    if (!options.flags?.local) this.#tell(this.#message('emit', options, packet.data));
    this.#broadcastHere(packet, options);
  }

  /**
   * @override
   * @param {any} packet
   * @param {BroadcastOptions} options
   * @param {(clients: number) => void} count
   * @param {(reply: unknown) => void} ack
   */
  broadcastWithAck(packet, options, count, ack) {
    const message = this.#message('emit', options, packet.data);
    const others = options.flags?.local
      ? Promise.resolve(0)
      : this.#hub.askClients(this.#route(message), message, options.flags?.timeout ?? 0, { count, ack });
    super.broadcastWithAck(packet, this.#withoutFenced(options), count, ack);

    // Socket.IO asks for the number of servers next, and then waits for exactly as many counts.
    this.#askedServers = others.then((servers) => servers + 1);
    queueMicrotask(() => (this.#askedServers = undefined));
  }

  /** @override */
  async serverCount() {
    const asked = this.#askedServers;
    this.#askedServers = undefined;
    return asked ?? 1 + (await this.#ask({ kind: 'count', nsp: this.nsp.name })).length;
  }

  /**
   * @override
   * @param {BroadcastOptions} options
   */
  async fetchSockets(options) {
    const local = super.fetchSockets(options);
    if (options.flags?.local) return local;

    const answers = await this.#ask(this.#message('sockets', options), options.flags?.timeout);
    return [...(await local), ...answers.flat()];
  }

  /**
   * Rooms of this namespace on all servers.
   * @returns {Promise<Set<string>>}
   */
  async allRooms() {
    return new Set([...this.rooms.keys(), ...(await this.#ask({ kind: 'rooms', nsp: this.nsp.name })).flat()]);
  }

  /**
   * @override
   * @param {BroadcastOptions} options
   * @param {string[]} rooms
   */
  addSockets(options, rooms) {
    const message = this.#message('join', options, rooms);
    if (!options.flags?.local) {
      this.#tell(message);
      this.#hub.routes.noteJoin(this.nsp.name, message.rooms, rooms);
    }
    super.addSockets(options, rooms);
  }

  /**
   * @override
   * @param {BroadcastOptions} options
   * @param {string[]} rooms
   */
  delSockets(options, rooms) {
    if (!options.flags?.local) this.#tell(this.#message('leave', options, rooms));
    super.delSockets(options, rooms);
  }

  /**
   * @override
   * @param {BroadcastOptions} options
   * @param {boolean} close
   */
  disconnectSockets(options, close) {
    if (!options.flags?.local) this.#tell(this.#message('disconnect', options, close));
    super.disconnectSockets(options, close);
  }

  /**
   * @override
   * @param {any[]} packet
   */
  serverSideEmit(packet) {
    const ack = typeof packet.at(-1) === 'function' ? packet.pop() : undefined;
    /** @type {Message} */
    const message = { kind: 'server', nsp: this.nsp.name, data: packet };
    if (!ack) return this.#tell(message);

    const asked = this.#hub.ask([namespaceTopic(this.nsp.name)], message);
    asked.then(({ answers, error }) => ack(error ?? null, answers.map(({ data }) => data)));
  }

  /**
   * Lets a socket connect when the directory has its namespace, its user and its rooms.
   * @param {Socket} socket
   * @param {(error?: Error) => void} next
   */
  async #admit(socket, next) {
    const hub = this.#hub;
    const member = new Member(this.#hub, socket);
    const abort = () => member.end();
    socket.conn.once('close', abort);

    /** @type {Error | undefined} */
    let error;
    try {
      const [identity] = await Promise.all([hub.user?.(socket), this.#link.ready]);
      this.#members.set(socket.id, member);
      if (socket.conn.readyState === 'open' && !this.#isClosed) error = await member.admit(identity);
    } catch (failure) {
      hub.internals.log.error(failure);
      error = refusal('internal');
    }
    socket.conn.off('close', abort);

    // Socket.IO acts on `next` a tick later. The refusal of another socket must not get in between.
    if (this.nsp.server.opts?.cleanupEmptyChildNamespaces) setImmediate(() => this.#conclude(socket, next, error));
    else this.#conclude(socket, next, error);
  }

  /**
   * Passes the result of an admission on, unless the namespace has closed meanwhile. Even a refusal
   * would then make Socket.IO remove the newer namespace of the same name.
   * @param {Socket} socket
   * @param {(error?: Error) => void} next
   * @param {Error | undefined} error
   */
  #conclude(socket, next, error) {
    if (!this.#isClosed) return next(error);

    // Socket.IO has removed the namespace with its last other socket. This creates it again.
    this.delAll(socket.id);
    if (socket.conn.readyState !== 'open' || this.nsp.server._nsps.get(this.nsp.name) === this.nsp) return;
    /** @type {any} */ (socket.client).connect(this.nsp.name, socket.handshake.auth);
  }

  /**
   * @param {Message['kind']} kind
   * @param {BroadcastOptions} options
   * @param {unknown} [data]
   * @returns {Message}
   */
  #message(kind, { rooms, except, flags }, data) {
    const { volatile, compress } = flags ?? {};
    return {
      kind,
      nsp: this.nsp.name === '/' ? undefined : this.nsp.name,
      rooms: rooms.size > 0 ? [...rooms] : undefined,
      except: except?.size ? [...except] : undefined,
      flags: volatile || compress !== undefined ? { volatile, compress } : undefined,
      data,
    };
  }

  /** @param {Message} message */
  #route({ rooms }) {
    return this.#hub.routes.to(this.nsp.name, rooms);
  }

  /** @param {Message} message */
  #tell(message) {
    this.#hub.send(this.#route(message), message);
  }

  /**
   * @param {Message} message
   * @param {number} [timeoutMs]
   * @returns {Promise<any[]>}
   */
  async #ask(message, timeoutMs) {
    const { answers, error } = await this.#hub.ask(this.#route(message), message, timeoutMs);
    if (error) throw error;
    return answers.map(({ data }) => data);
  }

  /**
   * Socket.IO would also encode a packet that has no receiver here.
   * @param {any} packet
   * @param {BroadcastOptions} options
   */
  #broadcastHere(packet, options) {
    let hasMembers = options.rooms.size === 0;
    for (const room of options.rooms) hasMembers ||= this.rooms.has(room);
    if (hasMembers) super.broadcast(packet, this.#withoutFenced(options));
  }

  /**
   * Leaves out the exclusive users, while another server may have taken them over.
   * @param {BroadcastOptions} options
   * @returns {BroadcastOptions}
   */
  #withoutFenced(options) {
    if (this.#hub.internals.session.isFullyGranted) return options;

    const except = new Set(options.except);
    /** @type {any} */ (this).apply(options, (/** @type {Socket} */ { id }) => {
      if (this.#members.get(id)?.mayWrite() === false) except.add(id);
    });
    return { ...options, except };
  }

  /**
   * @param {Message} message of another server
   * @param {Reply} reply
   */
  #receive(message, reply) {
    const { kind, data, flags } = message;
    const options = /** @type {BroadcastOptions} */ ({ rooms: new Set(message.rooms), except: new Set(message.except), flags });
    const answer = (/** @type {unknown} */ data) => reply({ kind: 'answer', data });

    switch (kind) {
      case 'emit': {
        const packet = { type: EVENT_PACKET, data };
        if (!message.ask) return this.#broadcastHere(packet, options);
        const ack = (/** @type {unknown} */ data) => reply({ kind: 'ack', data });
        return super.broadcastWithAck(packet, this.#withoutFenced(options), answer, ack);
      }
      case 'join':
        this.#hub.routes.noteJoin(this.nsp.name, message.rooms, data);
        return super.addSockets(options, data);
      case 'leave':
        return super.delSockets(options, data);
      case 'disconnect':
        return super.disconnectSockets(options, data);
      case 'server':
        return this.nsp._onServerSideEmit(message.ask ? [...data, once(answer)] : data);
      case 'sockets': {
        /** @type {unknown[]} */
        const sockets = [];
        /** @type {any} */ (this).apply(options, (/** @type {Socket} */ socket) => sockets.push(describe(socket)));
        return answer(sockets);
      }
      case 'rooms':
        return answer([...this.rooms.keys()]);
      default:
        return answer(undefined);
    }
  }
}

/** @param {Socket} socket */
function describe({ id, handshake, rooms, data }) {
  // The store of express-session refers to itself.
  return { id, handshake: { ...handshake, sessionStore: undefined }, rooms: [...rooms], data };
}

/** @param {(value: unknown) => void} callback */
function once(callback) {
  let isCalled = false;
  return (/** @type {unknown} */ value) => {
    if (!isCalled) callback(value);
    isCalled = true;
  };
}
