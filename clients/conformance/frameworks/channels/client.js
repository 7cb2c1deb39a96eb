/** WebSocket client of server.py, and its form for the common faults. */
import assert from 'node:assert/strict';
import { WebSocket } from 'ws';
import { eventually, later } from '../../harness/time.js';
import { Inbox } from '../engine/inbox.js';

/**
 * @import { Server } from '../../harness/server.js'
 * @import { Peer } from '../engine/framework.js'
 * @typedef {object} Options
 * @property {string} name
 * @property {'plain' | 'aware' | 'blocking'} [kind] class of the consumer
 * @property {string[]} [groups] that the consumer joins before it accepts the socket
 * @property {string | object} [user] result of the middleware's function
 */

export class Client {
  /** Channel of the consumer, from its greeting. */
  channel = '';
  /** @type {string[]} */
  received = [];
  missed = 0;
  onMissed = () => {};
  /** Code and reason. @type {[number, string] | undefined} */
  closed;
  #socket;
  #responses;
  #requests = 0;

  /**
   * Returns when the consumer has greeted the client, or the socket is closed.
   * @param {Server} server
   * @param {Options} options
   */
  static async open(server, options) {
    const client = new Client(server, options);
    await client.inbox.barrier('welcome');
    return client;
  }

  /**
   * @param {Server} server
   * @param {Options} options
   */
  constructor(server, options) {
    this.server = server;
    this.name = options.name;
    this.inbox = new Inbox(this.name);
    this.#responses = new Inbox(this.name);
    this.#socket = new WebSocket(`ws://${server.address}/?options=${encodeURIComponent(JSON.stringify(options))}`);
    this.#socket.on('error', () => {});
    this.#socket.on('message', (data) => this.#read(JSON.parse(String(data))));
    this.#socket.on('close', (code, reason) => {
      this.closed = [code, String(reason)];
      for (const inbox of [this.inbox, this.#responses]) inbox.end();
    });
  }

  /**
   * Lets the consumer perform an operation, and returns its result.
   * @param {unknown[]} step
   */
  async perform(...step) {
    const id = ++this.#requests;
    this.#socket.send(JSON.stringify({ id, step }));
    await this.#responses.barrier(id);
    const index = this.#responses.messages.findIndex(({ re }) => re === id);
    assert(index >= 0, `${this.name} is closed before the result of ${step[0]}`);
    return this.#responses.messages.splice(index, 1)[0].result;
  }

  drop() {
    this.#socket.terminate();
  }

  /** Waits for the end of the consumer, at which channels_redis can lose the messages of others. */
  async close() {
    this.#socket.close();
    await eventually(`the consumer of ${this.name} has ended`, async () => {
      const response = await fetch(`http://${this.server.address}/`, { headers: { connection: 'close' } });
      return !(/** @type {string[]} */ (await response.json()).includes(this.name));
    });
  }

  /** @param {any} frame */
  #read(frame) {
    if ('welcome' in frame) {
      this.channel = frame.welcome;
      this.inbox.addBarrier('welcome');
    } else if ('re' in frame) {
      this.#responses.add(frame);
      this.#responses.addBarrier(frame.re);
    } else if ('barrier' in frame) this.inbox.addBarrier(frame.barrier);
    else if ('text' in frame) this.received.push(frame.text);
    else if ('missed' in frame) {
      this.missed++;
      this.onMissed();
    } else this.inbox.add(frame.message);
  }
}

/**
 * @param {Server} server
 * @param {string} user
 * @returns {Promise<Peer>}
 */
export async function connect(server, user) {
  const client = await Client.open(server, { name: user, user, kind: 'aware' });
  assert.equal(client.closed, undefined);
  return {
    join: async (room) => assert.equal(await client.perform('group_add', room, client.channel), null),
    send: async (room, text) => assert.equal(await client.perform('text', room, text), null),
    block: (path) => void later(client.perform('block', path)),
    received: client.received,
    get missed() {
      return client.missed;
    },
    get isOpen() {
      return !client.closed;
    },
    close: () => client.drop(),
  };
}
