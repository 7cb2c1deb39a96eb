/** Addresses of one host name, in the order in which new connections try them. */
import dns from 'node:dns';
import { exposureMessage, isPublic } from './public-addresses.js';

/**
 * Node itself goes on to the next address if it gets no connection. This order also leads past an
 * address that accepts connections and then fails. URLs keep their name, and so do TLS and `Host`.
 */
export class Addresses {
  /** Number of the calls of `skip` that have changed the order. */
  turn = 0;
  /** Name of the idle connections that may be used again. It changes at each turn. */
  pool = '';
  /** @type {dns.LookupAddress[]} */
  #order = [];
  #isPrivateOnly;

  /** @param {boolean} isPrivateOnly whether connections leave the public addresses out */
  constructor(isPrivateOnly) {
    this.#isPrivateOnly = isPrivateOnly;
  }

  /** Number of addresses at the latest lookup; at least 1. */
  get count() {
    return this.#order.length || 1;
  }

  /**
   * Resolves the name for a new connection.
   * @type {import('node:net').LookupFunction}
   */
  lookup = (name, options, done) => {
    dns.lookup(name, { ...options, all: true }, (error, found) => {
      if (error) return done(error, []);

      const allowed = this.#isPrivateOnly ? found.filter(({ address }) => !isPublic(address)) : found;
      if (allowed.length === 0 && found[0]) return done(new Error(exposureMessage(found[0].address)), []);
      this.#update(allowed);

      const [first] = this.#order;
      if (options.all || !first) done(null, [...this.#order]);
      else done(null, first.address, first.family);
    });
  };

  /**
   * Moves the first address to the end.
   * @param {number} [turn] at the start of the failed attempt. Concurrent failures count once
   */
  skip(turn = this.turn) {
    if (turn !== this.turn || this.count === 1) return;

    this.#order.push(...this.#order.splice(0, 1));
    this.turn++;
    this.pool = `${this.#order[0]?.address}`;
  }

  /**
   * Puts the address first at which a connection was made, and the one that it has beaten last.
   * @param {string | undefined} address
   * @param {number} turn at the start of the attempt
   */
  prefer(address, turn) {
    const index = this.#order.findIndex((entry) => entry.address === address);
    if (turn !== this.turn || index <= 0) return;

    const winner = this.#order.splice(index, 1);
    const loser = this.#order.splice(0, 1);
    this.#order = [...winner, ...this.#order, ...loser];
  }

  /**
   * Keeps the order of the known addresses. New ones follow the first of them, in random order.
   * @param {dns.LookupAddress[]} found
   */
  #update(found) {
    const added = new Map(found.map((entry) => [entry.address, entry]));
    const kept = [];
    for (const entry of this.#order) {
      if (added.delete(entry.address)) kept.push(entry);
    }

    // The resolver begins with the family for which this machine has a route.
    const rankOf = (/** @type {number} */ family) => Math.random() + (family === found[0]?.family ? 0 : 1);
    const ranked = [...added.values()].map((entry) => ({ entry, rank: rankOf(entry.family) }));
    ranked.sort((one, other) => one.rank - other.rank);

    this.#order = [...kept.slice(0, 1), ...ranked.map(({ entry }) => entry), ...kept.slice(1)];
  }
}

/**
 * One round of attempts: each target once, and then again for each further address of its name.
 * @template {{ addresses: Addresses }} T
 * @param {T[]} targets
 * @param {number} start index of the first one
 * @returns {Generator<T>}
 */
export function* roundOver(targets, start) {
  let rest = [...targets.slice(start), ...targets.slice(0, start)];
  for (let passes = 1; rest.length > 0; passes++) {
    yield* rest;
    rest = rest.filter(({ addresses }) => addresses.count > passes);
  }
}
