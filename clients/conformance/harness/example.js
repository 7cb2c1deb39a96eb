/** Example of an own server, and clients that need not know its messages. */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { WebSocket } from 'ws';
import { PORT, Server } from './server.js';
import { Service } from './service.js';
import { LEASE_MS, eventually } from './time.js';

/** @typedef {{ apis: string[], command: string, path: string, isOcpp: boolean }} ExampleSettings */

/** Times with which no stall of the machine closes a client. */
const PATIENT = { PING_MS: '3600000', WRITE_MS: '3600000' };

export class Example {
  #settings;
  #network;
  #folder;
  #starts = 0;
  /** @type {Server | undefined} */
  #server;
  /** @type {object | undefined} */
  #times;

  /**
   * @param {ExampleSettings} settings
   * @param {string} network
   * @param {string} folder
   */
  constructor(settings, network, folder) {
    this.#settings = settings;
    this.#network = network;
    this.#folder = folder;
    this.isOcpp = settings.isOcpp;
    this.api = `${settings.apis[0]}`;
    this.service = new Service(this.api, 'none');
  }

  get process() {
    if (!this.#server) throw new Error('the example has not been started');
    return this.#server.process;
  }

  /**
   * Starts the example, unless it runs with these times.
   * @param {Partial<typeof PATIENT>} times
   */
  async run(times) {
    if (isDeepStrictEqual(times, this.#times) && this.process.exit === undefined) return;
    await this.#server?.process.kill();
    this.#times = times;
    this.#starts++;

    const { apis, command } = this.#settings;
    const host = `${this.#network}.${this.#starts}`;
    const variables = { HOST: host, PORT: `${PORT}`, ...PATIENT, ...times };
    const settings = { apis, key: 'none', workers: 1, leaseMs: LEASE_MS, variables };
    this.#server = new Server(`example-${this.#starts}`, command, host, settings, this.#folder);
    await this.#server.listening;
  }

  /** Opens a socket for a new user. */
  open() {
    this.process.assertRuns();
    const user = randomUUID();
    const url = `ws://${this.#server?.address}${this.#settings.path}`;
    if (this.isOcpp) return new Visitor(user, url + user, ['ocpp1.6']);
    return new Visitor(user, `${url}?user=${user}&room=${user}`, []);
  }

  /** Opens sockets until one is registered. */
  connect() {
    return eventually('the server takes a client', async () => {
      const visitor = this.open();
      await eventually('a client is registered or closed', async () => {
        const [connection] = await this.service.connections(visitor.user);
        visitor.gateway = connection?.gateway ?? '';
        return visitor.closeCode ?? (connection && visitor.socket.readyState === WebSocket.OPEN);
      });
      return visitor.closeCode === undefined && visitor;
    });
  }
}

/** Client that answers pings, and ignores all messages. */
export class Visitor {
  pings = 0;
  /** @type {number | undefined} */
  closeCode;
  /** Name of its worker in the cluster. */
  gateway = '';

  /**
   * @param {string} user
   * @param {string} url
   * @param {string[]} protocols
   */
  constructor(user, url, protocols) {
    this.user = user;
    this.socket = new WebSocket(url, protocols, { perMessageDeflate: false });
    this.socket.on('ping', () => this.pings++);
    this.socket.on('close', (code) => (this.closeCode = code));
    // The event `close` follows.
    this.socket.on('error', () => {});
  }

  /** @param {string} occasion */
  closed(occasion) {
    return eventually(`the server closes a socket ${occasion}`, () => this.closeCode);
  }
}
