/** Cluster and servers that all cases of a run share. A server starts at its first use. */
import { randomBytes, randomUUID } from 'node:crypto';
import { rmSync } from 'node:fs';
import { Cluster, ENVIRONMENT } from './cluster.js';
import { DevelopmentCluster } from './development.js';
import { Relay, reserveNetwork } from './network.js';
import { temporaryFolder } from './process.js';
import { Server } from './server.js';
import { LEASE_MS, eventually } from './time.js';

/**
 * @import { ServerSettings } from './server.js'
 * @typedef {'pool' | 'single' | 'balanced' | 'relayed' | 'tenant' | 'misconfigured'} Role `pool` and
 *   `balanced` have two workers, and the others have one. `balanced`, `relayed` and `tenant` reach
 *   the cluster through the relay, where the last two let their sessions end with their streams.
 *   `tenant` belongs to an app. `misconfigured` has a wrong key
 * @typedef {object} TestbedOptions
 * @property {boolean} stopsNodes whether a case may stop directory nodes
 * @property {string} [poolCommand] another command for the server `pool`
 * @property {import('./cluster.js').ClusterOptions} [cluster]
 */

/** App of the server `tenant`. */
export const APP = 'shop';

/** Key of the server `misconfigured`. */
export const WRONG_KEY = `swk_${randomBytes(32).toString('base64url')}`;

/** Last bytes of the addresses of the relays, and of the server before the first one. */
const BYTES = { relay: 110, development: 111, servers: 120 };

/** Variables of a server whose session ends with its stream, although the relay is a proxy. */
const HASTY = { REATTACH_MS: '250' };

/** Lines of each log in the report of a failure. */
const LOG_LINES = { server: 30, cluster: 8 };

export class Testbed {
  folder = temporaryFolder();
  /** Every server of the run, also the ended ones. @type {Server[]} */
  #servers = [];
  /** @type {Map<Role, Server>} */
  #running = new Map();
  /** Lengths of the logs at the start of the current case. @type {Map<string, number>} */
  #marks = new Map();
  #serverKey = '';
  #leaseMs = LEASE_MS;
  #network;
  #program;
  #command;
  #poolCommand;

  /**
   * @param {string} program
   * @param {string} command
   * @param {TestbedOptions} options
   */
  static async create(program, command, options) {
    return new Testbed(program, command, await reserveNetwork(), options);
  }

  /**
   * @param {string} program
   * @param {string} command
   * @param {string} network
   * @param {TestbedOptions} options
   */
  constructor(program, command, network, { stopsNodes, poolCommand = command, cluster }) {
    this.#network = network;
    this.#program = program;
    this.#command = command;
    this.#poolCommand = poolCommand;

    // The libraries talk only to gateways, and one node takes a third of the CPU time.
    const nodeCount = stopsNodes || process.env.SWITCHBOARD_TEST_LONG ? 3 : 1;
    this.cluster = new Cluster(program, network, this.folder, nodeCount, cluster);
    this.relay = new Relay(`${network}.${BYTES.relay}`, this.cluster.gateway('gw-1').api);
  }

  /** Waits for the cluster, and creates the app and the key of the servers. */
  async ready() {
    const { service } = this.cluster;
    await this.cluster.ready();
    await service.request('POST', '/v1/apps', { id: APP }, 409);
    this.#serverKey = await eventually('the cluster creates a key', async () => {
      const { body } = await service.attempt('POST', '/v1/keys', { name: randomUUID(), roles: ['gateway', 'push'] });
      return body.key;
    });
    // After a linearizable read, a gateway has the app and the key.
    for (const { api } of this.cluster.gateways) await service.at(api).get('/v1/users/nobody');
  }

  /** @param {Role} role */
  async server(role) {
    const command = role === 'pool' ? this.#poolCommand : this.#command;
    const server = this.#running.get(role) ?? this.start(role, command, this.settings(role));
    this.#running.set(role, server);
    await server.listening;
    server.process.assertRuns();
    return server;
  }

  /**
   * Starts a command at an address of its own. It ends with the testbed at the latest.
   * @param {string} label
   * @param {string} command
   * @param {ServerSettings} settings
   */
  start(label, command, settings) {
    const number = this.#servers.length + 1;
    const host = `${this.#network}.${BYTES.servers + number}`;
    const server = new Server(`server-${number}-${label}`, command, host, settings, this.folder);
    this.#servers.push(server);
    return server;
  }

  /**
   * Starts a server like `single` with further variables. The caller ends it.
   * @param {Record<string, string>} variables
   * @param {Partial<ServerSettings>} [changes]
   */
  async startWith(variables, changes) {
    const server = this.start('custom', this.#command, { ...this.settings('single'), ...changes, variables });
    await server.listening;
    return server;
  }

  /** Starts a second cluster, which keeps no data, and a server for it. The caller ends both. */
  async startDevelopment() {
    const host = `${this.#network}.${BYTES.development}`;
    const cluster = new DevelopmentCluster(this.#program, host, ENVIRONMENT, this.folder);
    await cluster.ready();

    const server = this.start('development', this.#command, { ...this.settings('single'), apis: [cluster.api] });
    await server.listening;
    return { cluster, server };
  }

  /**
   * Kills servers. A later case that needs one starts it anew.
   * @param {Role[]} roles
   */
  async retire(roles = [...this.#running.keys()]) {
    for (const role of roles) {
      await this.#running.get(role)?.process.kill();
      this.#running.delete(role);
    }
  }

  /**
   * Sets the lease of the servers, and kills those with another one.
   * @param {number} leaseMs
   */
  async useLease(leaseMs) {
    if (leaseMs !== this.#leaseMs) await this.retire();
    this.#leaseMs = leaseMs;
  }

  /** Ends the faults of the previous case, and marks the logs for the next one. */
  async reset() {
    for (const { process } of [...this.#servers, ...this.cluster.members])
      this.#marks.set(process.name, process.log.length);
    this.relay.mend();
    await this.cluster.heal();
  }

  /** Ends of the logs of the current case, those of the servers first. */
  logs() {
    return [...this.#servers, ...this.cluster.members].flatMap((owner) => {
      const { name, log } = owner.process;
      const lines = log.slice(this.#marks.get(name)).split('\n').filter(Boolean);
      const tail = lines.slice(-LOG_LINES[owner instanceof Server ? 'server' : 'cluster']);
      return tail.length > 0 ? [`--- ${name} ---`, ...tail.map((line) => line.slice(0, 400))] : [];
    });
  }

  async close() {
    await Promise.all([...this.#servers, ...this.cluster.members].map(({ process }) => process.kill()));
    rmSync(this.folder, { recursive: true, force: true });
  }

  /**
   * @param {Role} role
   * @returns {ServerSettings}
   */
  settings(role) {
    const relayed = { apis: [this.relay.url], key: this.#serverKey, workers: 1, leaseMs: this.#leaseMs };
    if (role === 'balanced') return { ...relayed, workers: 2 };
    if (role === 'relayed') return { ...relayed, variables: HASTY };
    // A key for all apps leaves the choice of the app to the library.
    if (role === 'tenant') return { ...relayed, key: this.cluster.key, app: APP, variables: HASTY };

    const direct = { ...relayed, apis: this.cluster.gateways.map(({ api }) => api) };
    if (role === 'misconfigured') return { ...direct, key: WRONG_KEY };
    return role === 'pool' ? { ...direct, workers: 2 } : direct;
  }
}
