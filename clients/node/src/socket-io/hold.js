/**
 * Packets for a client that wait for its joins. A client that has heard nothing of a join can't
 * cause an emit on another server before that server knows of the join.
 */

/**
 * @typedef {{ writeToEngine: (packets: unknown, options: unknown) => void }} Connection
 * @typedef {{ isOpen: boolean }} Gate
 * @typedef {{ packets: unknown, options: unknown }} HeldWrite
 */

/** @type {WeakMap<Connection, (Gate | HeldWrite)[]>} */
const queues = new WeakMap();

/**
 * Holds the further packets of a connection, in all its namespaces.
 * @param {Connection} connection
 * @returns {() => void} releases them, up to the next hold; can be repeated
 */
export function hold(connection) {
  const queue = queues.get(connection) ?? intercept(connection);
  const gate = { isOpen: false };
  queue.push(gate);

  return () => {
    gate.isOpen = true;

    const closed = queue.findIndex((item) => 'isOpen' in item && !item.isOpen);
    const { writeToEngine } = Object.getPrototypeOf(connection);
    for (const item of queue.splice(0, closed < 0 ? queue.length : closed)) {
      if ('packets' in item) writeToEngine.call(connection, item.packets, item.options);
    }
  };
}

/** @param {Connection} connection */
function intercept(connection) {
  /** @type {(Gate | HeldWrite)[]} */
  const queue = [];

  const { writeToEngine } = connection;
  connection.writeToEngine = (packets, options) => {
    if (queue.length > 0) queue.push({ packets, options });
    else writeToEngine.call(connection, packets, options);
  };

  queues.set(connection, queue);
  return queue;
}
