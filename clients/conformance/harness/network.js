/** Loopback addresses of one run, and a link that can be cut, slowed or held up. */
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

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
  /** All connections so far. */
  connections = 0;
  /** Connections that were reset at their start. */
  refusals = 0;
  isCut = false;
  /** Open connections that have hung from their start. @type {Set<Socket>} */
  hanging = new Set();
  /** Number of further connections that hang. */
  #hangsLeft = 0;
  /** Delay of all bytes from the API. */
  #delayMs = 0;
  /** Size of a request from which its connection loses all bytes. */
  #lossBytes = Infinity;
  /** Settles when bytes may flow. @type {Promise<void> | undefined} */
  #flow;
  #release = () => {};
  /** Sockets that pass nothing on any more, not even their end. @type {WeakSet<Socket>} */
  #lost = new WeakSet();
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

  get isDown() {
    return this.isCut || this.#flow !== undefined;
  }

  cut() {
    this.isCut = true;
    this.refusals = 0;
    for (const socket of this.#sockets) socket.destroy();
  }

  /**
   * Breaks the open connections, and delays the responses on new ones.
   * @param {number} delayMs
   */
  slow(delayMs) {
    this.#delayMs = delayMs;
    for (const socket of this.#sockets) socket.destroy();
  }

  /**
   * Silences the open connections and the next ones, as a balancer before a frozen gateway does.
   * @param {number} count of the next ones
   */
  hang(count) {
    this.#hangsLeft = count;
    for (const socket of this.#sockets) this.#lost.add(socket);
  }

  /** Keeps all bytes until `mend`, as TCP does during a partition. */
  hold() {
    this.#flow ??= new Promise((resolve) => (this.#release = resolve));
  }

  /**
   * Loses the first request of this size, and all after it on its connection. New connections are
   * then reset.
   * @param {number} bytes
   */
  loseFrom(bytes) {
    this.#lossBytes = bytes;
  }

  /**
   * Leads new connections to another API.
   * @param {string} target URL
   */
  lead(target) {
    this.#target = new URL(target);
  }

  mend() {
    this.isCut = false;
    this.#hangsLeft = 0;
    this.#delayMs = 0;
    this.#lossBytes = Infinity;
    this.#flow = undefined;
    this.#release();
  }

  /** @param {Socket} socket */
  #accept(socket) {
    this.connections++;
    if (this.isCut) {
      this.refusals++;
      // A reset after the request gives each attempt the same error.
      socket.on('error', () => {}).once('data', () => socket.resetAndDestroy());
      return;
    }
    if (this.#hangsLeft > 0) {
      this.#hangsLeft--;
      this.hanging.add(socket);
      socket.on('error', () => {}).on('close', () => this.hanging.delete(socket));
      socket.resume();
      return;
    }

    const onward = connect({ host: this.#target.hostname, port: Number(this.#target.port), noDelay: true });
    socket.on('data', (bytes) => {
      if (bytes.length < this.#lossBytes) return;
      this.isCut = true;
      this.#lost.add(socket).add(onward);
    });
    this.#forward(socket, onward, () => 0);
    this.#forward(onward, socket, () => this.#delayMs);
  }

  /**
   * @param {Socket} from
   * @param {Socket} to
   * @param {() => number} delayMs
   */
  #forward(from, to, delayMs) {
    this.#sockets.add(from);
    from.on('error', () => this.#lost.has(from) || to.destroy()).on('close', () => this.#sockets.delete(from));
    /** @type {Promise<unknown>} */
    let previous = Promise.resolve();
    const inTurn = (/** @type {() => void} */ step) => {
      if (this.#lost.has(from)) return;
      previous = Promise.all([previous, this.#flow, delayMs() > 0 && sleep(delayMs())]).then(step);
    };
    from.on('data', (bytes) => inTurn(() => to.write(bytes))).on('end', () => inTurn(() => to.end()));
  }
}
