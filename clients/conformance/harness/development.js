/** `switchboard dev`, which keeps no data. A relay gives all its starts the same address. */
import { Relay } from './network.js';
import { Process } from './process.js';
import { Service } from './service.js';
import { LEASE_MS, eventually } from './time.js';

const FLAGS = ['--ports=auto', '--directories=1', '--gateways=1', `--lease=${LEASE_MS}ms`];

export class DevelopmentCluster {
  #starts = 0;
  #relay;

  /**
   * Starts the cluster, whose address refuses connections until `ready`.
   * @param {string} program
   * @param {string} host of the relay
   * @param {NodeJS.ProcessEnv} environment
   * @param {string} folder
   */
  constructor(program, host, environment, folder) {
    this.process = new Process(`dev-${host}`, [program, 'dev', ...FLAGS], { ...environment, TMPDIR: folder }, folder);
    this.#relay = new Relay(host, `http://${host}:7100`);
    this.#relay.cut();
    this.api = this.#relay.url;
    this.service = new Service(this.api, 'none');
  }

  async ready() {
    const addresses = await eventually('`switchboard dev` prints its addresses', () => {
      this.process.assertRuns();
      return this.process.log.match(/^\{.*"gateways".*\}$/gm)?.[this.#starts];
    });
    this.#starts++;
    this.#relay.lead(`http://${JSON.parse(addresses).gateways[0].api}`);
    this.#relay.mend();
  }

  async restart() {
    this.#relay.cut();
    await this.process.kill();
    this.process.start();
    await this.ready();
  }
}
