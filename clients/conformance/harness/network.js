/** Loopback addresses of one run, and a link that can be cut. */
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';

/** @import { Socket } from 'node:net' */

/** Last byte and port of the address that marks a network as used, as in `tests/kit`. */
const MARK = { byte: 254, port: 7000 };

/**
 * Reserves a network for the life of this process.
 * @returns {Promise<string>} first three bytes of its addresses
 */
export async function reserveNetwork() {
  for (let attempts = 100; ; attempts--) {
    const network = `127.${randomInt(1, 251)}.${randomInt(250)}`;
    try {
      await once(createServer().listen(MARK.port, `${network}.${MARK.byte}`), 'listening');
      return network;
    } catch (error) {
      if (attempts === 0) throw error;
    }
  }
}

/** TCP relay to an API. While it is cut, it resets every connection. */
export class Relay {
  /** Connections that were reset at their start. */
  refusals = 0;
  isCut = false;
  /** @type {Set<Socket>} */
  #sockets = new Set();
  #target;

  /**
   * @param {string} host
   * @param {string} target URL
   */
  constructor(host, target) {
    this.#target = new URL(target);
    this.url = `http://${host}:${this.#target.port}`;
    createServer({ noDelay: true }, (socket) => this.#accept(socket)).listen(Number(this.#target.port), host);
  }

  cut() {
    this.isCut = true;
    this.refusals = 0;
    for (const socket of this.#sockets) socket.destroy();
  }

  mend() {
    this.isCut = false;
  }

  /** @param {Socket} socket */
  #accept(socket) {
    if (this.isCut) {
      this.refusals++;
      // A reset after the request gives each attempt the same error.
      socket.on('error', () => {}).once('data', () => socket.resetAndDestroy());
      return;
    }
    const onward = connect({ host: this.#target.hostname, port: Number(this.#target.port), noDelay: true });
    this.#forward(socket, onward);
    this.#forward(onward, socket);
  }

  /**
   * @param {Socket} from
   * @param {Socket} to
   */
  #forward(from, to) {
    this.#sockets.add(from);
    from.on('error', () => to.destroy()).on('close', () => this.#sockets.delete(from));
    from.pipe(to);
  }
}
