/** Clients of one script, and steps that run at a server and note what each client has got. */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { request } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { PATIENCE_MS, eventually, show } from '../../harness/time.js';
import { Inbox } from '../engine/inbox.js';
import { Transcript } from '../engine/transcript.js';
import { accepted, open } from './peer.js';
import { deserialize, serialize } from './values.js';

/**
 * @import { Fleet } from '../engine/fleet.js'
 * @import { Scene } from './server.js'
 * @typedef {'a' | 'b' | 'c'} ServerName
 * @typedef {ReturnType<typeof open>} Socket
 * @typedef {{ socket: Socket, id: string, inbox: Inbox<unknown[]>, namespace: string }} Client
 * @typedef {{ namespace?: string, transport?: string, cue?: string, auth?: object }} ClientOptions
 */

/**
 * Function that runs at a server. It is sent as text, so it sees only its parameters.
 * @template {unknown[]} Parameters
 * @typedef {(scene: Scene, ...parameters: Parameters) => unknown} Action
 */

/** @type {ServerName[]} */
export const SERVERS = ['a', 'b', 'c'];

/** Prefixes of rooms. In the variant `mixed` only the second one is targeted. */
export const PREFIXES = ['', 't:'];

/** Length above which a transcript has the hash of a string or buffer. */
const VERBATIM_MAX = 1000;

let barriers = 0;

export class Stage {
  /** @type {Map<string, Client>} */
  #clients = new Map();
  #fleet;
  #transcript;

  /**
   * Connects two clients to each server: `a1` with a user, `a2` without one, and so on.
   * @param {Fleet} fleet
   * @param {Transcript} [transcript]
   */
  static async open(fleet, transcript = new Transcript()) {
    const stage = new Stage(fleet, transcript);
    await Promise.all(SERVERS.flatMap((server) => [stage.connect(`${server}1`), stage.connect(`${server}2`)]));
    return stage;
  }

  /**
   * @param {Fleet} fleet
   * @param {Transcript} transcript
   */
  constructor(fleet, transcript) {
    this.#fleet = fleet;
    this.#transcript = transcript;
    /** Prefix that makes the name of a client the name of its user. */
    this.userPrefix = `${fleet.name('user')}-`;
    fleet.defer(() => Promise.all([...this.#clients.keys()].map((name) => this.disconnect(name))));
  }

  /** Names of the connected clients. */
  get names() {
    return [...this.#clients.keys()].filter((name) => !this.client(name).inbox.hasEnded).sort();
  }

  /** @param {string} name */
  client(name) {
    const client = this.#clients.get(name);
    if (!client) throw new Error(`there is no client ${name}`);
    return client;
  }

  /**
   * Connects a client. It answers `question` with its name and the arguments.
   * @param {string} name the name of its server, and a number. With an odd one it has a user
   * @param {ClientOptions} [options]
   */
  async connect(name, { namespace = '/', transport, cue = 'welcome', auth } = {}) {
    const user = Number(name.slice(1)) % 2 === 1 ? this.userPrefix + name : undefined;
    const socket = open(this.#server(serverOf(name)), { name, user, ...auth }, namespace, transport);
    const client = { socket, id: '', inbox: new Inbox(name), namespace };
    socket.onAny((event, ...values) => {
      const answer = typeof values.at(-1) === 'function' ? values.pop() : undefined;
      if (event === 'barrier') client.inbox.addBarrier(values[0]);
      else if (event === 'missed') this.#fleet.missed++;
      else if (event !== 'welcome') client.inbox.add([event, ...values]);
      if (event === 'question') answer?.([name, ...values]);
    });
    socket.on('connect', () => (client.id = String(socket.id)));
    socket.on('disconnect', (reason) => {
      client.inbox.add(['disconnect', reason]);
      client.inbox.end();
    });
    await accepted(socket, cue);
    this.#clients.set(name, client);
    return client;
  }

  /**
   * Closes a client, and waits until its server knows that.
   * @param {string} name
   */
  async disconnect(name) {
    const { socket, id, namespace } = this.client(name);
    this.#clients.delete(name);
    socket.close();
    if (this.#server(serverOf(name)).process.exit !== undefined) return;
    /** @type {Action<[string, string]>} */
    const isGone = ({ io }, namespace, id) => !io._nsps.get(namespace)?.sockets.has(id);
    await eventually(`${name} has left its server`, () => this.at(serverOf(name), isGone, namespace, id));
  }

  /**
   * Joins clients to rooms, and waits for that.
   * @param {Record<string, any[]>} rooms by the names of the clients
   */
  async join(rooms) {
    /** @type {Action<[string, string[]]>} */
    const join = ({ socket }, name, rooms) => socket(name).join(rooms);
    await Promise.all(Object.entries(rooms).map(([name, list]) => this.at(serverOf(name), join, name, list)));
  }

  /**
   * Runs a function at a server, and returns its result.
   * @template {unknown[]} Parameters
   * @param {ServerName} server
   * @param {Action<Parameters>} action
   * @param {Parameters} parameters
   * @returns {Promise<any>}
   */
  async at(server, action, ...parameters) {
    const ids = Object.fromEntries([...this.#clients].map(([name, { id }]) => [name, id]));
    const body = serialize({ source: String(action), parameters, ids });
    const outgoing = request(`http://${this.#server(server).address}/`, {
      method: 'POST',
      headers: { Authorization: String(this.#fleet.variables.SWITCHBOARD_KEY) },
    });
    const timer = setTimeout(() => outgoing.destroy(new Error(`${server} does not finish ${action}`)), PATIENCE_MS);
    try {
      const [response] = await once(outgoing.end(body), 'response');
      const { result, error } = deserialize(await buffer(response));
      if (error) throw new Error(`${action} fails at ${server}: ${error}`);
      return result;
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Runs a function at a server, and notes its result and all that the clients get.
   * @template {unknown[]} Parameters
   * @param {ServerName} server
   * @param {Action<Parameters>} action
   * @param {Parameters} parameters
   */
  async step(server, action, ...parameters) {
    const result = await this.at(server, action, ...parameters);
    const source = String(action).replace(/\s+/g, ' ');
    // The emitter is a sender of its own, which the barrier of its server may overtake.
    if (/\bemitter\b/.test(source)) await this.#barrier(server, true);
    return this.settle(`${server}: ${source} ${show(this.#plain(parameters))}`, server, result);
  }

  /**
   * Runs a function at all servers at once, and notes the lists of results that they return.
   * @template Orders
   * @param {Action<[Orders, number]>} action gets the orders of its server, and a timeout in ms
   * @param {Orders[]} orders for each server
   */
  async volley(action, orders) {
    const { disturbance } = this.#fleet;
    const run = (/** @type {ServerName} */ server, /** @type {number} */ index) =>
      this.at(server, action, /** @type {Orders} */ (orders[index]), disturbance.questionMs);
    const results = await disturbance.during(() => Promise.all(SERVERS.map(run)));

    for (const server of SERVERS) await this.#barrier(server);
    // Messages of different senders have no order.
    this.#note('volley', results.flat(), (messages) => messages.sort((x, y) => show(x).localeCompare(show(y))));
  }

  /**
   * Notes what each client has got since the previous step, also if that is nothing.
   *
   * Each server sends a barrier behind its messages. The actor is first, so that the barriers of
   * the others are behind all that they send in reaction. With Redis the actor itself gets its own
   * `socketsJoin` only from Redis, which is before the barriers of the others, too.
   * @param {string} label
   * @param {ServerName} actor
   * @param {unknown} [result]
   * @returns {Promise<Record<string, unknown[][]>>} messages by the names of the clients with any
   */
  async settle(label, actor, result) {
    await this.#barrier(actor);
    await Promise.all(SERVERS.filter((server) => server !== actor).map((server) => this.#barrier(server)));
    return this.#note(label, [result]);
  }

  /**
   * @param {string} label
   * @param {unknown[]} results
   * @param {(messages: unknown[]) => unknown[]} [arrange]
   */
  #note(label, results, arrange = (messages) => messages) {
    const all = [...this.#clients.keys()].sort().map((name) => [name, arrange(this.client(name).inbox.take())]);
    const got = this.#plain(Object.fromEntries(all.filter(([, messages]) => Number(messages?.length) > 0)));
    this.#transcript.note(label, { results: this.#plain(results), got });
    return got;
  }

  /**
   * Sends a barrier through the adapter in each namespace, and waits until its clients have it.
   * @param {ServerName} server
   * @param {boolean} [byEmitter]
   */
  async #barrier(server, byEmitter = false) {
    /** @type {Action<[string[], number, boolean]>} */
    const send = ({ io, emitter }, namespaces, id, byEmitter) => {
      // `io.of` would create a dynamic namespace, and a server sends nothing in one that it lacks.
      const present = namespaces.filter((name) => byEmitter || io._nsps.has(name));
      for (const name of present) (byEmitter ? emitter.of(name) : io.of(name)).emit('barrier', id);
      return present;
    };
    const [clients, id] = [[...this.#clients.values()], ++barriers];
    const post = () => this.at(server, send, [...new Set(clients.map(({ namespace }) => namespace))], id, byEmitter);
    const reached = await post();

    const arrivals = clients.map(({ namespace, inbox }) => reached.includes(namespace) && inbox.barrier(id));
    await this.#fleet.disturbance.awaitBarrier(Promise.all(arrivals), post);
  }

  /**
   * Copy of a value with names in place of socket IDs, sorted sets, and hashes of long data.
   * @param {any} value
   * @returns {any}
   */
  #plain(value) {
    if (value instanceof ArrayBuffer) return this.#plain(Buffer.from(value));
    if (typeof value === 'string' || Buffer.isBuffer(value)) {
      const owner = [...this.#clients].find(([, { id }]) => id === value);
      if (owner) return `id of ${owner[0]}`;
      if (value.length <= VERBATIM_MAX) return value;
      return `${typeof value} of length ${value.length}, ${createHash('sha256').update(value).digest('base64url')}`;
    }
    if (value instanceof Set) return [...value].map((item) => show(this.#plain(item))).sort();
    if (Array.isArray(value)) return value.map((item) => this.#plain(item));
    if (typeof value !== 'object' || value === null || value instanceof Date) return value;
    return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, this.#plain(item)]));
  }

  /** @param {ServerName} name */
  #server(name) {
    const [a, b, c] = this.#fleet.servers;
    return { a, b, c }[name];
  }
}

/** @param {string} client */
export function serverOf(client) {
  return /** @type {ServerName} */ (client[0]);
}
