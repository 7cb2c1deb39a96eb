/** Example of an own server, and clients that need not know its messages. */
import { randomUUID } from 'node:crypto';
import { WebSocket } from 'ws';
import { PORT, Server } from './server.js';
import { Service } from './service.js';
import { SteadyCarrier } from './steady-carrier.js';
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
  /** @type {SteadyCarrier | undefined} */
  #carrier;
  /** Session of the latest client. @type {string | undefined} */
  #session;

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
    this.service = new Service(`${settings.apis[0]}`, 'none');
  }

  get process() {
    if (!this.#server) throw new Error('the example has not been started');
    return this.#server.process;
  }

  /**
   * Starts the example anew.
   * @param {Partial<typeof PATIENT>} times
   * @param {string[]} [apis]
   */
  async run(times, apis = this.#settings.apis) {
    await this.stop();
    this.#carrier = undefined;
    this.#starts++;

    const { command } = this.#settings;
    const host = `${this.#network}.${this.#starts}`;
    const variables = { HOST: host, PORT: `${PORT}`, ...PATIENT, ...times };
    const settings = { apis, key: 'none', workers: 1, leaseMs: LEASE_MS, variables };
    this.#server = new Server(`example-${this.#starts}`, command, host, settings, this.#folder);
    await this.#server.listening;
  }

  /** Starts the example with a session that no stall ends, unless it runs so already. */
  async runSteadily() {
    if (this.#carrier && this.process.exit === undefined) return this.#carrier;

    const carrier = new SteadyCarrier(`${this.#settings.apis[0]}`);
    await this.run({}, [await carrier.listen(`${this.#network}.1`)]);
    this.#carrier = carrier;
    return carrier;
  }

  /** Kills the example, and ends its session, which later tests of the cluster would meet. */
  async stop() {
    await this.#server?.process.kill();
    if (this.#session) await this.service.request('DELETE', `/v1/sessions/${this.#session}`, { fenced: true }, 410);
    this.#session = undefined;
  }

  /** Opens a socket for a new user. */
  open() {
    this.process.assertRuns();
    const user = randomUUID();
    const url = `ws://${this.#server?.address}${this.#settings.path}`;
    if (this.isOcpp) return new Visitor(user, url + user, ['ocpp1.6']);
    return new Visitor(user, `${url}?user=${user}&room=${user}`, []);
  }

  /**
   * Opens sockets until one is registered.
   * @param {(visitor: Visitor) => void} [prepare] runs before each handshake
   */
  connect(prepare) {
    return eventually('the server takes a client', async () => {
      const visitor = this.open();
      prepare?.(visitor);
      await eventually('a client is registered or closed', async () => {
        const [connection] = await this.service.connections(visitor.user);
        visitor.gateway = connection?.gateway ?? '';
        if (connection) this.#session = `s-${connection.epoch}`;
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
