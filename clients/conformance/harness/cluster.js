/** Cluster with keys: up to three directory nodes and three gateways, each with its own address. */
import { createHmac, randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Process } from './process.js';
import { Service } from './service.js';
import { LEASE_MS, eventually, scaled } from './time.js';

/** Largest payload of a push. */
export const PUSH_BYTES_MAX = 65_536;

/** Memberships of each app, in a run that tests their limit. */
export const MEMBERSHIPS_MAX = 30;

/** Variables of the suite, without the caller's own settings of Switchboard. */
export const ENVIRONMENT = Object.fromEntries(
  Object.entries(process.env).filter(([variable]) => !/^SWITCHBOARD_(?!LOG$)/.test(variable)),
);

const PORTS = { api: 7100, peer: 7200, clients: 8000 };
const LEASE_MAX_MS = 60_000;
const TOKEN_SECONDS = 3600;
const NUMBERS = [1, 2, 3];

/** @typedef {{ process: Process, api: string }} Member */

/**
 * @typedef {object} ClusterOptions
 * @property {boolean} [limitsMembers] whether `MEMBERSHIPS_MAX` applies
 */

export class Cluster {
  /** Key with all rights. */
  key = `swk_${randomBytes(32).toString('base64url')}`;
  #tokenSecret = randomBytes(32).toString('base64url');
  #program;
  #folder;

  /**
   * Starts all processes.
   * @param {string} program
   * @param {string} network
   * @param {string} folder
   * @param {number} nodeCount
   * @param {ClusterOptions} [options]
   */
  constructor(program, network, folder, nodeCount, { limitsMembers } = {}) {
    this.#program = program;
    this.#folder = folder;
    writeFileSync(join(folder, 'cluster.secret'), randomBytes(32).toString('base64url'), { mode: 0o600 });
    writeFileSync(join(folder, 'first.key'), this.key, { mode: 0o600 });
    writeFileSync(join(folder, 'token.secret'), this.#tokenSecret, { mode: 0o600 });
    const peer = (/** @type {number} */ id) => `${network}.${id}:${PORTS.peer}`;
    const founders = NUMBERS.slice(0, nodeCount);
    this.nodes = founders.map((id) =>
      this.#start('directory', `node-${id}`, `${network}.${id}`, {
        id,
        peers: founders.map((founder) => `${founder}=${peer(founder)}`).join(),
        'data-dir': join(folder, `node-${id}`),
        'first-key-file': join(folder, 'first.key'),
        election: `${scaled(300)}ms-${scaled(600)}ms`,
        heartbeat: `${scaled(100)}ms`,
        ...(limitsMembers && { 'memberships-max': MEMBERSHIPS_MAX }),
      }),
    );
    this.gateways = NUMBERS.map((number) =>
      this.#start('gateway', `gw-${number}`, `${network}.${100 + number}`, {
        id: `gw-${number}`,
        directory: founders.map(peer).join(),
        'listen-clients': `${network}.${100 + number}:${PORTS.clients}`,
        'client-token-hmac-secret-file': join(folder, 'token.secret'),
        // No case waits for this lease, so it can outlast longer stalls than that of a worker.
        lease: `${Math.min(2 * LEASE_MS, LEASE_MAX_MS)}ms`,
        // This leaves the open files to calls.
        'connections-max': 100,
        'frame-bytes-max': '16MiB',
      }),
    );
    this.members = [...this.nodes, ...this.gateways];
    /** Service at the first node, which no case stops. */
    this.service = new Service(`http://${network}.1:${PORTS.api}`, this.key);
  }

  /** @param {string} name */
  gateway(name) {
    const gateway = this.gateways.find(({ process }) => process.name === name);
    if (!gateway) throw new Error(`there is no gateway ${name}`);
    return gateway;
  }

  /**
   * Service at one of all processes, in turn.
   * @param {number} turn
   */
  serviceAt(turn) {
    return this.service.at(/** @type {Member} */ (this.members[turn % this.members.length]).api);
  }

  /**
   * URL at which a client with these claims connects to a gateway.
   * @param {object} claims
   * @param {string} gateway
   */
  clientUrl(claims, gateway) {
    const payload = { exp: Math.ceil(Date.now() / 1000) + TOKEN_SECONDS, ...claims };
    const parts = [{ alg: 'HS256' }, payload].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'));
    const signature = createHmac('sha256', this.#tokenSecret).update(parts.join('.')).digest('base64url');
    const { hostname } = new URL(this.gateway(gateway).api);
    return `ws://${hostname}:${PORTS.clients}/ws?token=${[...parts, signature].join('.')}`;
  }

  /** Wakes frozen processes, starts ended ones, and waits until all are ready. */
  async heal() {
    for (const { process } of this.members) {
      if (process.exit === undefined) process.signal('SIGCONT');
      else process.start();
    }
    await this.ready();
  }

  async ready() {
    for (const { process, api } of this.members) {
      const isOk = async (/** @type {string} */ path) =>
        (await this.service.at(api).attempt('GET', path)).status === 200;
      await eventually(`${process.name} is ready`, async () => {
        process.assertRuns();
        return (await isOk('/readyz')) && isOk('/v1/info');
      });
    }
  }

  /**
   * @param {'directory' | 'gateway'} role
   * @param {string} name
   * @param {string} host
   * @param {Record<string, string | number>} settings
   * @returns {Member}
   */
  #start(role, name, host, settings) {
    const flags = Object.entries({
      'listen-api': `${host}:${PORTS.api}`,
      'listen-peer': `${host}:${PORTS.peer}`,
      'cluster-secret-file': join(this.#folder, 'cluster.secret'),
      'push-bytes-max': `${PUSH_BYTES_MAX}B`,
      ...settings,
    }).map(([flag, value]) => `--${flag}=${value}`);
    return {
      process: new Process(name, [this.#program, role, ...flags], ENVIRONMENT, this.#folder),
      api: `http://${host}:${PORTS.api}`,
    };
  }
}
