/** Adapter of one namespace. It works on its own sockets at once, and tells the other servers. */
import { Adapter } from './base.js';
import { watchSocket } from './lifetime.js';
import { Member, refusal } from './member.js';
import { listOf } from './messages.js';
import { RoomIndex } from './room-index.js';
import { namespaceTopic } from './routes.js';

/**
 * @import { Socket } from 'socket.io'
 * @import { BroadcastOptions } from 'socket.io-adapter'
 * @import { Hub, Reply } from './hub.js'
 * @import { Message } from './messages.js'
 */

/** Type of a packet with an event. */
const EVENT_PACKET = 2;

/** Room of the sockets that one broadcast leaves out. No application can name it. */
const SKIPPED = /** @type {any} */ (Symbol('skipped'));

/** Time by which the cutoff of a message may precede that of an earlier one from its sender. */
const CUTOFF_ERROR_MS = 1000;

/** `data` of a question for sockets that needs only their IDs. */
const ONLY_IDS = 'ids';

export class SwitchboardAdapter extends Adapter {
  #hub;
  #link;
  /** Sockets that have passed the middlewares. @type {WeakMap<Socket, Member>} */
  #members = new WeakMap();
  /** Servers of the latest `broadcastWithAck`. @type {Promise<number> | undefined} */
  #askedServers;
  #roomIndex = new RoomIndex(this);
  /**
   * Time of the joins that the present message of another server causes. The next emit of that
   * server must reach these sockets, however late both are.
   * @type {number | undefined}
   */
  #remoteJoinTime;
  #isClosed = false;

  /**
   * @param {any} nsp
   * @param {Hub} hub
   */
  constructor(nsp, hub) {
    super(nsp);
    this.#hub = hub;
    const localSockets = () => nsp.sockets.values();
    const countUnlisted = this.#countUnlisted.bind(this);
    this.#link = hub.open(nsp.name, { receive: this.#receive.bind(this), localSockets, countUnlisted });

    // Sockets stay with the adapter that they have connected with.
    if (nsp.sockets.size > 0) {
      const line = `${nsp.sockets.size} sockets of ${nsp.name} get no broadcasts; call io.adapter before the server listens`;
      hub.internals.log.error(new Error(line));
    } else if (nsp.adapter instanceof SwitchboardAdapter) {
      nsp.adapter.close();
    }

    // No public hook follows all middlewares.
    nsp.run = this.#runMiddlewares.bind(this);
  }

  /** Session of this server, for calls and pushes of its own. */
  get registry() {
    return this.#hub.registry;
  }

  /** State of the session and of the queues, for a health check. All namespaces share it. */
  status() {
    return this.#hub.status();
  }

  /**
   * Waits through any outage until this namespace hears the other servers.
   * @returns {Promise<boolean>} false if the server is closed first
   */
  ready() {
    return this.#hub.ready(this.nsp.name);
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
    const member = this.#memberOf(id);
    for (const room of rooms) {
      if (!this.sids.get(id)?.has(room)) member?.joinTimes.join(room, this.#remoteJoinTime ?? performance.now());
    }

    // The hold of the packets begins before a listener of `join-room` can send one.
    const joined = member?.join(rooms);
    super.addAll(id, rooms);
    return joined;
  }

  /**
   * @override
   * @param {string} id
   * @param {string} room
   */
  del(id, room) {
    const member = this.#memberOf(id);
    member?.joinTimes.leave(room);
    member?.leave(room);
    return super.del(id, room);
  }

  /**
   * @override
   * @param {string} id
   */
  delAll(id) {
    super.delAll(id);

    const member = this.#memberOf(id);
    member?.joinTimes.leaveAll();
    member?.keepOnly(new Set());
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
    this.#withoutSkipped(options, (allowed) => super.broadcastWithAck(packet, allowed, count, ack));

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
   * IDs of the sockets on all servers, for `allSockets`.
   * @override
   * @param {Set<string>} rooms
   * @returns {Promise<Set<string>>}
   */
  async sockets(rooms) {
    const local = super.sockets(rooms);
    const answers = await this.#ask(this.#message('sockets', { rooms }, ONLY_IDS));
    return new Set([...(await local), ...answers.flat().map(({ id }) => id)]);
  }

  /**
   * Method of the Redis adapters 6 and 7, like the next two. It rejects for an unknown socket.
   * @param {string} id
   * @param {string} room
   */
  remoteJoin(id, room) {
    return this.#changeSocket(id, (options) => this.addSockets(options, [room]));
  }

  /**
   * @param {string} id
   * @param {string} room
   */
  remoteLeave(id, room) {
    return this.#changeSocket(id, (options) => this.delSockets(options, [room]));
  }

  /** @param {string} id */
  remoteDisconnect(id, close = false) {
    return this.#changeSocket(id, (options) => this.disconnectSockets(options, close));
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
   * @param {string} id
   * @param {(options: BroadcastOptions) => void} change
   */
  async #changeSocket(id, change) {
    const rooms = new Set([id]);
    if (this.nsp.sockets.has(id)) return change({ rooms, flags: { local: true } });

    // Messages keep their order, so the second answer follows the change.
    const before = this.sockets(rooms);
    change({ rooms });
    const [found] = await Promise.all([before, this.sockets(rooms)]);
    if (!found.has(id)) throw new Error(`no server has the socket ${id}`);
  }

  /**
   * Of several sockets with one ID, the rooms belong to the one that has connected last.
   * @param {string} id
   */
  #memberOf(id) {
    return this.#members.get(this.nsp.sockets.get(id));
  }

  /**
   * @param {Socket} socket
   * @param {(error?: Error) => void} next
   */
  #runMiddlewares(socket, next) {
    /** A middleware may call its `next` twice. @type {Promise<Error | undefined> | undefined} */
    let admission;

    Object.getPrototypeOf(this.nsp).run.call(this.nsp, socket, async (/** @type {Error | undefined} */ error) => {
      if (!error) admission ??= this.#admit(socket);
      const refused = admission && (await admission);

      // Socket.IO acts on `next` a tick later. No other refusal may get in between.
      const conclude = () => this.#conclude(socket, next, error || refused);
      if (admission && this.nsp.server.opts?.cleanupEmptyChildNamespaces) setImmediate(conclude);
      else conclude();
    });
  }

  /**
   * Waits until the directory has the namespace, the user and the rooms of a socket.
   * @param {Socket} socket
   * @returns {Promise<Error | undefined>} reason for the client, if it is refused
   */
  async #admit(socket) {
    const hub = this.#hub;
    const member = new Member(hub, socket);
    const end = watchSocket(socket, { onConnect: () => member.connect(), onEnd: () => member.end() });
    this.#members.set(socket, member);

    /** @type {Error | undefined} */
    let error;
    try {
      const [identity] = await Promise.all([hub.user?.(socket), this.#link.ready]);
      if (socket.conn.readyState === 'open' && !this.#isClosed) error = await member.admit(identity);
    } catch (failure) {
      hub.internals.log.error(failure);
      error = refusal('internal');
    }

    if (error) end();
    return error;
  }

  /**
   * Passes the result of an admission on, unless the namespace has closed meanwhile. Even a refusal
   * would then make Socket.IO remove the newer namespace of the same name.
   * @param {Socket} socket
   * @param {(error?: Error) => void} next
   * @param {Error | undefined} error
   */
  #conclude(socket, next, error) {
    if (error || this.#isClosed) this.#members.get(socket)?.end();
    if (!this.#isClosed) return next(error);

    // Socket.IO has removed the namespace with its last other socket, or has replaced its adapter.
    this.delAll(socket.id);
    if (socket.conn.readyState !== 'open' || this.nsp.server._nsps.get(this.nsp.name)?.adapter === this) return;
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
      rooms: rooms.size > 0 ? listOf(rooms) : undefined,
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
   * @param {number} [cutoff]
   */
  #broadcastHere(packet, options, cutoff) {
    let hasMembers = options.rooms.size === 0;
    for (const room of options.rooms) hasMembers ||= this.rooms.has(room);
    if (hasMembers) this.#withoutSkipped(options, (allowed) => super.broadcast(packet, allowed), cutoff);
  }

  /**
   * Leaves out the exclusive users, while another server may have taken them over, and the sockets
   * that have come after the cutoff of a late emit.
   * @param {BroadcastOptions} options
   * @param {(allowed: BroadcastOptions) => void} broadcast
   * @param {number} [cutoff]
   */
  #withoutSkipped(options, broadcast, cutoff) {
    if (cutoff === undefined && this.#hub.internals.session.isFullyGranted) return broadcast(options);

    const skipped = new Set();
    /** @type {any} */ (this).apply(options, (/** @type {Socket} */ socket) => {
      const member = this.#members.get(socket);
      const meant = [...options.rooms].filter((room) => socket.rooms.has(room));
      if (member?.joinTimes.isAfter(meant, cutoff ?? Infinity) || member?.mayWrite() === false) skipped.add(socket.id);
    });
    if (skipped.size === 0) return broadcast(options);

    // `except` takes rooms, and a socket may have left the room of its ID.
    this.rooms.set(SKIPPED, skipped);
    try {
      broadcast({ ...options, except: new Set(options.except).add(SKIPPED) });
    } finally {
      this.rooms.delete(SKIPPED);
    }
  }

  /**
   * Number of the sockets in the rooms with a topic, unless these rooms are targeted.
   * @param {string} topic
   */
  #countUnlisted(topic) {
    const isUnlisted = (/** @type {string} */ room) => this.#hub.routes.topicOf(this.nsp.name, room) === undefined;
    const rooms = this.#roomIndex.roomsOf(topic).filter(isUnlisted);
    return rooms.reduce((sum, room) => sum + (this.rooms.get(room)?.size ?? 0), 0);
  }

  /**
   * @param {Message} message of another server
   * @param {Reply} reply
   * @param {number} [cutoff]
   */
  #receive(message, reply, cutoff) {
    this.#remoteJoinTime = (cutoff ?? performance.now()) - CUTOFF_ERROR_MS;
    try {
      this.#carryOut(message, reply, cutoff);
    } finally {
      this.#remoteJoinTime = undefined;
    }
  }

  /**
   * @param {Message} message
   * @param {Reply} reply
   * @param {number | undefined} cutoff
   */
  #carryOut(message, reply, cutoff) {
    const { kind, data, flags } = message;
    const options = /** @type {BroadcastOptions} */ ({ rooms: new Set(message.rooms), except: new Set(message.except), flags });
    const answer = (/** @type {unknown} */ data) => reply({ kind: 'answer', data });

    switch (kind) {
      case 'emit': {
        const packet = { type: EVENT_PACKET, data };
        if (!message.ask) return this.#broadcastHere(packet, options, cutoff);
        const ack = (/** @type {unknown} */ data) => reply({ kind: 'ack', data });
        return this.#withoutSkipped(options, (allowed) => super.broadcastWithAck(packet, allowed, answer, ack), cutoff);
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
        const describe = data === ONLY_IDS ? idOf : detailsOf;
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
function idOf({ id }) {
  return { id, handshake: {} };
}

/** @param {Socket} socket */
function detailsOf({ id, handshake, rooms, data }) {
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
