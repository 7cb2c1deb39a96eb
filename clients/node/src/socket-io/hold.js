/**
 * Packets for a client that wait for its joins. A client that has heard nothing of a join can't
 * cause an emit on another server before that server knows of the join.
 */

/**
 * @typedef {import('socket.io').Socket['conn']} Connection
 * @typedef {Parameters<Connection['write']>} Write
 */

/** @type {WeakMap<Connection, HeldPackets>} */
const byConnection = new WeakMap();

/**
 * Holds the further packets of a connection, in all its namespaces.
 * @param {Connection} connection
 * @returns {() => void} releases them, up to the next hold; can be repeated
 */
export function hold(connection) {
  const held = byConnection.get(connection) ?? new HeldPackets(connection);
  byConnection.set(connection, held);
  return held.addGate();
}

/**
 * Calls a function as soon as no packet so far is held, and returns its result.
 * @template T
 * @param {Connection} connection
 * @param {() => T | Promise<T>} next
 * @returns {T | Promise<T>}
 */
export function afterHolds(connection, next) {
  const held = byConnection.get(connection);
  if (!held?.isHolding) return next();
  return new Promise((resolve) => held.addMark(() => resolve(next())));
}

/**
 * Number of the packets that a connection has written since its first hold.
 * @param {Connection} connection
 */
export function writesOf(connection) {
  return byConnection.get(connection)?.writes ?? 0;
}

class HeldPackets {
  writes = 0;
  /** @type {({ isOpen: boolean } | Write | (() => void))[]} */
  #queue = [];
  /** @type {(...write: Write) => void} */
  #write;

  /** @param {Connection} connection */
  constructor(connection) {
    const write = connection.write.bind(connection);
    this.#write = (data, options, callback) => {
      this.writes++;
      write(data, options, callback);
    };

    connection.write = (data, options, callback) => {
      if (this.#queue.length > 0) this.#queue.push([data, options, callback]);
      else this.#write(data, options, callback);
      return connection;
    };

    const close = connection.close.bind(connection);
    connection.close = (discard) => {
      this.#flush(this.#queue.length);
      close(discard);
    };
  }

  get isHolding() {
    return this.#queue.length > 0;
  }

  /** @param {() => void} onPassed runs when the packets so far have passed */
  addMark(onPassed) {
    this.#queue.push(onPassed);
  }

  addGate() {
    const gate = { isOpen: false };
    this.#queue.push(gate);

    return () => {
      gate.isOpen = true;
      const closed = this.#queue.findIndex((item) => 'isOpen' in item && !item.isOpen);
      this.#flush(closed < 0 ? this.#queue.length : closed);
    };
  }

  /** @param {number} count */
  #flush(count) {
    for (const item of this.#queue.splice(0, count)) {
      if (Array.isArray(item)) this.#write(...item);
      else if (typeof item === 'function') item();
    }
  }
}
