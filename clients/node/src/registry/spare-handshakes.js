/**
 * Short handshakes beside one that is late. A slow gateway needs a long wait, but behind a balancer
 * only many new connections lead past one that hangs.
 */
import { Addresses } from '../addresses.js';

/**
 * @import { Endpoint } from '../endpoint.js'
 * @import { SessionStream } from './session-stream.js'
 * @typedef {{ endpoint: Endpoint, addresses: Addresses }} StreamTarget
 * @typedef {{ stream: SessionStream, endpoint: Endpoint }} Handshake
 */

/** Interval of spare handshakes while the session is in danger. */
const TICK_MS = 250;

/** Ticks between two of them at other times. */
const CALM_TICKS = 6;

/**
 * @typedef {object} Search
 * @property {(target: StreamTarget) => SessionStream} open
 * @property {() => boolean} isWanted
 * @property {() => boolean} isUrgent
 */

export class SpareHandshakes {
  /** URLs with an order of addresses that leaves the rounds undisturbed. */
  #targets;

  /** @param {readonly Endpoint[]} endpoints */
  constructor(endpoints) {
    this.#targets = endpoints.map((endpoint) => ({ endpoint, addresses: new Addresses(endpoint.isPrivateOnly) }));
  }

  /**
   * Opens spare streams until one has its `hello`, or until the main handshake is over.
   * @param {Handshake} main
   * @param {Search} search
   * @returns {Promise<Handshake | undefined>} the spare one, if it is first
   */
  async race(main, { open, isWanted, isUrgent }) {
    /** @type {SessionStream[]} */
    const spares = [];
    let turn = this.#targets.findIndex(({ endpoint }) => endpoint === main.endpoint);
    let ticks = 0;
    let timer;

    /** @type {Handshake | undefined} */
    const winner = await new Promise((resolve) => {
      const end = () => resolve(undefined);
      main.stream.opened.then(end, end);

      timer = setInterval(() => {
        ticks++;
        const isDue = isUrgent() || ticks % CALM_TICKS === 0;
        if (!isDue || !isWanted()) return;

        turn++;
        const target = /** @type {StreamTarget} */ (this.#targets[turn % this.#targets.length]);
        target.addresses.skip();

        const stream = open(target);
        spares.push(stream);
        // The rounds report the failures of each address.
        stream.opened.then(() => resolve({ stream, endpoint: target.endpoint }), () => {});
      }, TICK_MS);
    });

    clearInterval(timer);
    for (const stream of spares) {
      if (stream !== winner?.stream) stream.close();
    }
    return winner;
  }
}
