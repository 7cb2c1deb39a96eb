/** Three servers of a framework on one adapter, and what a case on them needs. */
import { Process } from '../../harness/process.js';
import { eventually } from '../../harness/time.js';
import { Disturbance } from './disturbance.js';
import { libraryVariables } from './libraries.js';

/**
 * @import { Server, Variables } from '../../harness/server.js'
 * @import { Testbed } from '../../harness/testbed.js'
 * @import { ClusterFault } from './disturbance.js'
 * @import { Framework } from './framework.js'
 */

/** Variant of the fleet that ours are compared with. */
export const REFERENCE = 'redis';

/** Variant with the lease and the timeouts that users get. */
export const SHIPPED = 'shipped';

const SERVER_NAMES = /** @type {const} */ (['a', 'b', 'c']);

const REDIS = `redis-server --bind "\${LISTEN%:*}" --port "\${LISTEN#*:}" --save '' --loglevel warning`;

/** Text in the log of a server whose adapter has reported a loss to the sender. */
const LOSS = 'LOSS';

let runs = 0;

export class Fleet {
  /** Remarks for the line of the current case. @type {string[]} */
  notes = [];
  /** Notices of missed messages that the clients of scripts have got. */
  missed = 0;
  #testbed;
  #redis;
  #scope = '';
  #names = 0;
  /** @type {(() => unknown)[]} */
  #cleanups = [];

  /**
   * @param {Testbed} testbed
   * @param {Framework} framework
   * @param {string} variant
   * @param {number} leaseMs
   */
  static async start(testbed, framework, variant, leaseMs) {
    const redis = variant === REFERENCE ? await startRedis(testbed) : undefined;
    const fleet = new Fleet(testbed, framework, variant, leaseMs, redis);
    await Promise.all(fleet.servers.map((server) => server.listening));
    return fleet;
  }

  /**
   * @param {Testbed} testbed
   * @param {Framework} framework
   * @param {string} variant
   * @param {number} leaseMs
   * @param {Server | undefined} redis
   */
  constructor(testbed, framework, variant, leaseMs, redis) {
    const { apis, key } = testbed.settings('single');
    this.#testbed = testbed;
    this.#redis = redis;
    this.framework = framework;
    this.variant = variant;
    this.cluster = testbed.cluster;
    this.relay = testbed.relay;
    this.service = testbed.cluster.service;
    this.folder = testbed.folder;
    this.disturbance = new Disturbance(this.cluster);
    /** @type {'redis' | 'switchboard'} */
    this.adapter = redis ? 'redis' : 'switchboard';

    // The variants that all frameworks share have the settings of the first variant.
    const settings = framework.variants[variant] ?? Object.values(framework.variants)[0];
    /** @type {Variables} */
    this.variables = {
      ADAPTER: this.adapter,
      SWITCHBOARD_APIS: apis.join(),
      SWITCHBOARD_KEY: key,
      LEASE_MS: String(leaseMs),
      TIMEOUTS: variant === SHIPPED ? 'shipped' : 'patient',
      ...(redis ? { REDIS_URL: `redis://${redis.address}`, ...framework.reference } : settings),
    };
    this.servers = /** @type {[Server, Server, Server]} */ (SERVER_NAMES.map((name) => this.#startServer(name)));
  }

  /**
   * Prepares a case. Its names are the same in each fleet, whichever cases have run before.
   * @param {string} scope
   * @param {ClusterFault} [fault] during a random script
   */
  async begin(scope, fault) {
    [this.#scope, this.#names, this.notes] = [scope, 0, []];
    this.disturbance = new Disturbance(this.cluster, fault);
    await this.heal();
  }

  /**
   * Name that no other case has.
   * @param {string} stem
   */
  name(stem) {
    return `${stem}-${this.#scope}-${++this.#names}`;
  }

  /** @param {() => unknown} cleanup runs at the end of the case */
  defer(cleanup) {
    this.#cleanups.push(cleanup);
  }

  async end() {
    for (const cleanup of this.#cleanups.splice(0).reverse()) await cleanup();
  }

  /** Replaces the servers that have ended. */
  async heal() {
    for (const [index, name] of SERVER_NAMES.entries())
      if (this.servers[index]?.process.exit !== undefined) this.servers[index] = this.#startServer(name);
    await Promise.all(this.servers.map((server) => server.listening));
  }

  /**
   * Replaces a server by one with other variables, until the end of the case.
   * @param {0 | 1 | 2} index
   * @param {Variables} variables
   */
  async replace(index, variables) {
    await this.servers[index].process.kill();
    const server = (this.servers[index] = this.#startServer(SERVER_NAMES[index], variables));
    this.defer(() => server.process.kill());
    await server.listening;
  }

  /** Starts a Redis for the current case, and returns its URL. */
  async startRedis() {
    const { address, process } = await startRedis(this.#testbed);
    this.defer(() => process.kill());
    return `redis://${address}`;
  }

  /**
   * Number of losses that a server has logged.
   * @param {Server} server
   */
  lossesAt(server) {
    return server.process.log.split(LOSS).length - 1;
  }

  /** Number of reports of a possible loss, at all senders and at the clients of scripts. */
  reports() {
    return this.servers.reduce((sum, server) => sum + this.lossesAt(server), this.missed);
  }

  /**
   * Runs a shell command with the variables of the fleet to its end, and returns its output.
   * @param {string} command
   * @param {Variables} [variables]
   */
  async run(command, variables) {
    const library = libraryVariables(this.variant, 'job', this.folder);
    const environment = { ...process.env, SWITCHBOARD_APP: undefined, ...this.variables, ...library, ...variables };
    const child = new Process(`command-${++runs}`, ['sh', '-c', command], environment, this.folder);
    try {
      await eventually(`${command} ends`, () => child.exit !== undefined);
      if (child.exit !== 0) throw new Error(`${command} has ended with ${child.exit}:\n${child.log}`);
      return child.log;
    } finally {
      await child.kill();
    }
  }

  /** Kills the servers, and waits until the next fleet can't meet their sessions. */
  async stop() {
    await Promise.all([...this.servers, this.#redis].map((server) => server?.process.kill()));
    await this.cluster.heal();
    await eventually('the sessions of the fleet have ended', async () => {
      /** @type {{ gateways: { carrier?: string }[] }} */
      const { gateways } = await this.service.get('/v1/gateways');
      return gateways.every(({ carrier }) => !carrier);
    });
  }

  /**
   * @param {string} name
   * @param {Variables} [changes]
   */
  #startServer(name, changes) {
    const library = libraryVariables(this.variant, name, this.folder);
    const variables = { ...this.variables, ...library, ...changes, SERVER_NAME: name };
    const settings = { ...this.#testbed.settings('single'), variables };
    return this.#testbed.start(`${this.variant}-${name}`, this.framework.command, settings);
  }
}

/** @param {Testbed} testbed */
async function startRedis(testbed) {
  const redis = testbed.start('redis-server', REDIS, testbed.settings('single'));
  await redis.listening;
  return redis;
}
