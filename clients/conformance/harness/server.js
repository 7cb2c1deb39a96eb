/** Server under test: a command that runs workers behind one port. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { Process } from './process.js';
import { PATIENCE_MS, eventually } from './time.js';

/**
 * @typedef {Record<string, string>} Variables
 * @typedef {object} ServerSettings
 * @property {string[]} apis
 * @property {string} key
 * @property {number} workers
 * @property {number} leaseMs
 * @property {string} [app]
 * @property {Variables} [variables] further ones for the command
 */

export const PORT = 8000;

/** Deadline of a start, which may include a build. */
const START_MS = 4 * PATIENCE_MS;

export class Server {
  #host;

  /**
   * Starts the command.
   * @param {string} name
   * @param {string} command
   * @param {string} host
   * @param {ServerSettings} settings
   * @param {string} folder
   */
  constructor(name, command, host, { apis, key, workers, leaseMs, app, variables }, folder) {
    this.#host = host;
    this.address = `${host}:${PORT}`;
    this.workers = workers;
    this.app = app;
    const environment = {
      ...process.env,
      SWITCHBOARD_APIS: apis.join(),
      SWITCHBOARD_KEY: key,
      SWITCHBOARD_APP: app,
      LISTEN: this.address,
      LEASE_MS: String(leaseMs),
      WORKERS: String(workers),
      ...variables,
    };
    this.process = new Process(name, ['sh', '-c', `exec ${command}`], environment, folder);
    this.listening = eventually(`${name} listens at ${this.address}`, () => this.#accepts(), START_MS);
  }

  /**
   * Returns a function that gives the lines which the server has logged since this call.
   * @returns {() => string[]}
   */
  followLog() {
    const start = this.process.log.length;
    return () => this.process.log.slice(start).split('\n').filter(Boolean);
  }

  async #accepts() {
    this.process.assertRuns();
    const socket = connect(PORT, this.#host);
    try {
      await once(socket, 'connect');
      return true;
    } catch {
      return false;
    } finally {
      socket.destroy();
    }
  }
}
