/** TCP proxies between pages and gateways, with an outage on demand. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';

/** @import { AddressInfo, Socket } from 'node:net' */

export class Network {
  /** @type {Set<Socket>} */
  #sockets = new Set();
  #isUp = true;
  #isSilent = false;

  /**
   * Returns an address that leads to `target`.
   * @param {string} target
   */
  async route(target) {
    const { hostname, port } = new URL(`tcp://${target}`);
    const server = createServer({ noDelay: true }, (client) => {
      if (!this.#isUp) return void client.destroy();
      if (this.#isSilent) return void client.on('error', () => {});
      const gateway = connect({ host: hostname, port: Number(port), noDelay: true });
      this.#forward(client, gateway);
      this.#forward(gateway, client);
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    return `127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}`;
  }

  /**
   * Breaks all connections, and refuses new ones until `meanwhile` is done.
   * @param {() => Promise<unknown>} meanwhile
   */
  async outage(meanwhile) {
    this.#isUp = false;
    for (const socket of this.#sockets) socket.destroy();
    await meanwhile();
    this.#isUp = true;
  }

  /** Drops all bytes from now on, and tells neither end, as when a phone enters a tunnel. */
  fallSilent() {
    this.#isSilent = true;
    for (const socket of this.#sockets) socket.unpipe().resume();
  }

  /** @param {Socket} from @param {Socket} to */
  #forward(from, to) {
    this.#sockets.add(from);
    from.on('error', () => to.destroy()).on('close', () => this.#sockets.delete(from));
    from.pipe(to);
  }
}
