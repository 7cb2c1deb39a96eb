/** Clients of a script, and its steps. The first letter of a client's name is its server. */
import { eventually, show } from '../../harness/time.js';
import { Inbox } from '../engine/inbox.js';
import { accepted, open } from '../socket.io/peer.js';
import { command } from './peer.js';

/**
 * @import { Fleet } from '../engine/fleet.js'
 * @import { Transcript } from '../engine/transcript.js'
 * @import { Command, Socket } from './peer.js'
 * @typedef {{ socket: Socket, inbox: Inbox, sid: string, namespace: string }} Client
 */

export const SERVERS = ['a', 'b', 'c'];

/** Stems of a room that the mixed variant targets, and of one that it does not. */
export const PREFIXES = ['t:', ''];

const CONTROL = '/control';

export class Stage {
  /** @type {Map<string, Client>} */
  clients = new Map();
  #fleet;
  #transcript;
  #barriers = 0;

  /**
   * Connects a controller, named like its server, and two clients to each server.
   * @param {Fleet} fleet
   * @param {Transcript} [transcript]
   */
  static async open(fleet, transcript) {
    const stage = new Stage(fleet, transcript);
    await Promise.all(SERVERS.map((server) => stage.connect(server, CONTROL)));
    for (const name of SERVERS.flatMap((server) => [`${server}1`, `${server}2`])) await stage.connect(name);
    // With Redis, a server subscribes some time after its first client has connected.
    await eventually('all servers listen', async () => {
      await stage.at('a', { method: 'emit', event: 'probe', namespace: CONTROL });
      return SERVERS.every((name) => stage.client(name).inbox.messages.some(([event]) => event === 'probe'));
    });
    await stage.#barrier('a');
    for (const { inbox } of stage.clients.values()) inbox.take();
    fleet.defer(() => stage.#close());
    return stage;
  }

  /**
   * @param {Fleet} fleet
   * @param {Transcript | undefined} transcript
   */
  constructor(fleet, transcript) {
    this.#fleet = fleet;
    this.#transcript = transcript;
  }

  /**
   * Clients whose names end in 1 have a user.
   * @param {string} name
   * @param {string} [namespace]
   * @param {object} [auth]
   * @param {string} [transport]
   */
  async connect(name, namespace = '/', auth = {}, transport = 'websocket') {
    const server = this.#fleet.servers[SERVERS.indexOf(name.charAt(0))];
    if (!server) throw new Error(`${name} has no server`);
    const user = name.endsWith('1') ? this.#fleet.name(name) : undefined;
    const [socket, inbox] = [open(server, { user, ...auth }, namespace, transport), new Inbox(name)];
    this.#fleet.defer(() => socket.close());
    socket.onAny((event, ...values) => {
      if (typeof values.at(-1) === 'function') values.pop()(name, ...values);
      if (event === 'barrier') inbox.addBarrier(values[0]);
      else if (event === 'missed') this.#fleet.missed++;
      else inbox.add([event, ...values]);
    });
    socket.on('disconnect', (reason) => (inbox.add(['disconnect', reason]), inbox.end()));
    await accepted(socket, 'connect');
    this.clients.set(name, { socket, inbox, sid: String(socket.id), namespace });
    return user;
  }

  /** @param {string} name */
  client(name) {
    const client = this.clients.get(name);
    if (!client) throw new Error(`there is no client ${name}`);
    return client;
  }

  /** @param {string} name */
  sid(name) {
    return this.client(name).sid;
  }

  /**
   * Arguments that name the socket of a client.
   * @param {string} name
   */
  socketOf(name) {
    const { sid, namespace } = this.client(name);
    return { sid, namespace };
  }

  /**
   * @param {string} server
   * @param {Command[]} commands
   */
  at(server, ...commands) {
    return command(this.client(server).socket, ...commands);
  }

  /** @param {Record<string, unknown[]>} roomsByClient */
  async join(roomsByClient) {
    for (const [name, rooms] of Object.entries(roomsByClient))
      await this.at(name.charAt(0), ...rooms.map((room) => ({ method: 'enter_room', ...this.socketOf(name), room })));
  }

  /**
   * Carries out commands of one sender, and notes their results and what each client has got.
   * @param {string} server
   * @param {Command[]} commands
   */
  async step(server, ...commands) {
    const results = await this.at(server, ...commands);
    const label = `${server}: ${this.#named(JSON.stringify(commands)).slice(0, 300)}`;
    await this.#barrier(server, commands[0]?.by);
    return this.#note(label, this.#withNames(results));
  }

  /**
   * Lets all servers carry out their commands at once, and notes the results.
   * @param {[server: string, command: Command][]} orders emits, calls and lists of members
   */
  async volley(orders) {
    const results = await this.#fleet.disturbance.during(() =>
      Promise.all(orders.map(([server, command]) => this.#carryOut(server, command))),
    );

    for (const server of SERVERS) await this.#barrier(server);
    // Messages of different senders have no order.
    this.#note('volley', results, (messages) => messages.sort((x, y) => show(x).localeCompare(show(y))));
  }

  /**
   * Notes and returns what each client has got up to a barrier of this sender.
   * @param {string} label
   * @param {string} server
   * @param {Command['by']} [by]
   */
  async settle(label, server, by) {
    await this.#barrier(server, by);
    return this.#note(label, []);
  }

  /**
   * @param {string} label
   * @param {unknown} results
   * @param {(messages: any[]) => any[]} [arrange]
   */
  #note(label, results, arrange = (messages) => messages) {
    const entries = [...this.clients].map(([name, { inbox }]) => /** @type {const} */ ([name, arrange(inbox.take())]));
    const got = Object.fromEntries(entries.filter(([, messages]) => messages.length > 0));
    this.#transcript?.note(label, { results, got });
    return got;
  }

  /**
   * Carries out a command of a volley, and returns the list of its answers.
   * @param {string} server
   * @param {Command} order
   */
  async #carryOut(server, order) {
    if (order.method === 'emit') return this.at(server, order);

    // The managers for Redis list no members, so the reference asks each server for its own.
    const isGathered = order.method === 'members' && this.#fleet.adapter === 'redis';
    const timeout = this.#fleet.disturbance.questionMs / 1000;
    const asked = isGathered
      ? SERVERS.map((other) => this.at(other, { ...order, method: 'local_members' }))
      : [this.at(server, { ...order, timeout })];
    const results = (await Promise.all(asked)).flat();

    if (/^(Timeout|Switchboard)Error/.test(results[0])) return { failed: [] };
    if (order.method === 'call') return results;
    const members = results.flat().map(([sid]) => this.#named(sid));
    return members.sort();
  }

  /**
   * @param {string} server
   * @param {Command['by']} [by]
   */
  async #barrier(server, by = 'server') {
    const data = `${server}-${++this.#barriers}`;
    const namespaces = new Set([...this.clients.values()].map(({ namespace }) => namespace));
    const barriers = [...namespaces].map((namespace) => ({ method: 'emit', by, event: 'barrier', data, namespace }));
    const send = () => this.at(server, ...barriers);
    await send();

    const arrivals = [...this.clients.values()].map(({ inbox }) => inbox.barrier(data));
    await this.#fleet.disturbance.awaitBarrier(Promise.all(arrivals), send);
  }

  /** Disconnects all clients, so that their ends are in no later transcript. */
  async #close() {
    for (const [name, { socket }] of this.clients) {
      if (name.length > 1 && socket.connected && this.client(name.charAt(0)).socket.connected)
        await this.at(name.charAt(0), { method: 'disconnect', ...this.socketOf(name) });
    }
  }

  /** @param {string} text */
  #named(text) {
    return [...this.clients].reduce((result, [name, { sid }]) => result.replaceAll(sid, `<${name}>`), text);
  }

  /**
   * @param {unknown} value
   * @returns {unknown}
   */
  #withNames(value) {
    if (Array.isArray(value)) return value.map((one) => this.#withNames(one));
    return typeof value === 'string' ? this.#named(value) : value;
  }
}
