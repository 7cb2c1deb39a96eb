/** Machines that run the Node example of own servers, unchanged. */
import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import { eventually } from '../browser.js';
import { Daemon, read } from './shell.js';

const EXAMPLE = fileURLToPath(new URL('../../../../examples/own-servers/node/server.js', import.meta.url));

/** @typedef {{ key: string, apis: string[] }} Release name of the key, and the carriers */

/** Primary process with two workers. */
export class Host {
  /** Address for new clients; empty while no worker listens. */
  url = '';
  #ip;
  #starts = 0;
  /** @type {Daemon | undefined} */
  #primary;

  /** @param {string} ip */
  constructor(ip) {
    this.#ip = ip;
  }

  /** Process IDs. */
  get workers() {
    return this.#primary?.children ?? [];
  }

  /**
   * Starts new workers, and then stops the old ones.
   * @param {Release} release
   */
  async deploy({ key, apis }) {
    this.#starts += 1;
    const primary = new Daemon(`chat-${this.#ip}-${this.#starts}`, [process.execPath, EXAMPLE], {
      HOST: this.#ip,
      PORT: '0',
      WORKERS: '2',
      OTEL_SERVICE_NAME: 'chat',
      SWITCHBOARD_APIS: apis.join(),
      SWITCHBOARD_KEY: read(`${key}.key`),
    });
    await eventually(() => {
      this.url = /Listening on (\S+)/.exec(primary.log)?.[1] ?? assert.fail(primary.log);
    });

    await this.#primary?.stop();
    this.#primary = primary;
  }

  async crash() {
    this.url = '';
    for (const worker of this.workers) process.kill(worker, 'SIGKILL');

    await this.#primary?.stop();
    this.#primary = undefined;
  }
}
