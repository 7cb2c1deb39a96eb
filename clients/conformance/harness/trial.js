/** One run of one case: its clients, its pushes, and names that no other run has. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from './client.js';
import { Pushes } from './pushes.js';
import { eventually } from './time.js';

/**
 * @import { Identity } from './client.js'
 * @import { Server } from './server.js'
 * @import { Service } from './service.js'
 * @import { Role, Testbed } from './testbed.js'
 * @typedef {(trial: Trial) => Promise<void>} Case
 */

/** Stall of the machine that makes a trial fail whatever the library does. */
export class Stall extends Error {}

/** Sockets that are opened at once to find a worker. A busy worker leaves some to the others. */
const BURST = 3;

/**
 * Interval of the reads that measure the cluster, and the time from which a read shows a stall. An
 * attach takes as long as several reads, and a library gives it up after 2 s.
 */
const PROBE = { intervalMs: 500, stallMs: 400 };

let names = 0;

export class Trial {
  /** Checks that a stall has weakened, for the line of the case. @type {string[]} */
  notes = [];
  pushes = new Pushes(() => this.name('event'));
  /** @type {Client[]} */
  #clients = [];
  #ending = new AbortController();
  #slowestReadMs = 0;
  /** @type {(() => unknown)[]} */
  #cleanups = [];

  /** @param {Testbed} testbed */
  constructor(testbed) {
    this.testbed = testbed;
    this.cluster = testbed.cluster;
    this.service = testbed.cluster.service;
    /** Aborts at the end of the trial. */
    this.signal = this.#ending.signal;
    this.#probe();
  }

  /** Whether a read of this trial has shown a stall of the cluster. */
  get hasStalled() {
    return this.#slowestReadMs >= PROBE.stallMs;
  }

  /** @param {string} stem */
  name(stem) {
    return `${stem}-${++names}`;
  }

  /**
   * Opens a socket, by default for a new user.
   * @param {Server} server
   * @param {Partial<Identity>} [identity]
   * @param {Service} [service] of the server's cluster
   */
  open(server, identity, service = this.service) {
    const defaults = { user: this.name('user'), device: this.name('device') };
    const client = new Client(server.address, { ...defaults, ...identity }, service.in(server.app));
    this.#clients.push(client);
    return client;
  }

  /**
   * Opens a socket, and waits until it is registered.
   * @param {Role} role
   * @param {Partial<Identity>} [identity]
   */
  async connect(role, identity) {
    return this.open(await this.testbed.server(role), identity).registered();
  }

  /**
   * Connects one new user to each worker of a server.
   * @param {Role} role
   */
  async connectToEachWorker(role) {
    const server = await this.testbed.server(role);
    /** @type {Map<number, Client>} */
    const byWorker = new Map();
    await eventually(
      () => `each of ${server.workers} workers takes a socket; the process IDs so far are ${[...byWorker.keys()]}`,
      async () => {
        const clients = Array.from({ length: BURST }, () => this.open(server));
        for (const client of clients) {
          const { pid } = await client.welcome();
          if (byWorker.has(pid)) client.drop();
          else byWorker.set(pid, client);
        }
        return byWorker.size >= server.workers;
      },
    );
    return Promise.all([...byWorker.values()].map((client) => client.registered()));
  }

  /**
   * Waits until all workers of these servers have their sessions. A socket at a worker that is
   * still starting may be registered too late to displace another one.
   * @param {Role[]} roles
   */
  async warmUp(...roles) {
    for (const role of roles) {
      for (const client of await this.connectToEachWorker(role)) client.drop();
    }
  }

  /** Checks all pushes that the clients have got. */
  async audit() {
    await Promise.all(this.#clients.map((client) => client.flush()));
    for (const client of this.#clients) this.pushes.audit(client);
  }

  /**
   * Finds the stall behind a failure. A cluster that stalls can't keep a session, however correct
   * the library is, and no case holds without its sessions.
   * @param {unknown} error
   */
  async stallBehind(error) {
    if (error instanceof Stall) return error;
    if (!this.hasStalled) return undefined;
    /** @type {{ gateways: { epoch: number }[] }} */
    const { gateways } = await this.service.get('/v1/gateways').catch(() => ({ gateways: [] }));
    const sessions = gateways.map(({ epoch }) => `s-${epoch}`);
    const ended = this.#clients.find(({ session }) => session && !sessions.includes(session));
    return ended && new Stall(`${ended.session} ended while a read took up to ${Math.round(this.#slowestReadMs)} ms`);
  }

  /**
   * Notes a step that undoes a change of the testbed, also after a failure.
   * @param {() => unknown} cleanup
   */
  defer(cleanup) {
    this.#cleanups.push(cleanup);
  }

  async cleanUp() {
    for (const cleanup of this.#cleanups.splice(0).reverse()) await cleanup();
  }

  end() {
    this.#ending.abort();
    for (const client of this.#clients) client.drop();
  }

  async #probe() {
    while (!this.signal.aborted) {
      const began = performance.now();
      await this.service.attempt('GET', '/v1/users/nobody');
      const isComplete = this.cluster.nodes.every(({ process }) => process.exit === undefined);
      if (isComplete) this.#slowestReadMs = Math.max(this.#slowestReadMs, performance.now() - began);
      await sleep(PROBE.intervalMs);
    }
  }
}
