/**
 * Hooks for the start and the end of sockets and servers. The calls of an adapter and the events of
 * a socket don't tell these: applications change IDs, leave all rooms and remove listeners.
 */

/**
 * Ends of the sockets of each connection, which share a listener.
 * @type {WeakMap<object, Set<() => void>>}
 */
const endsByConnection = new WeakMap();

/**
 * @param {any} socket that has not connected yet
 * @param {{ onConnect: () => void, onEnd: () => void }} hooks each precedes the handlers
 * @returns {() => void} reports the end of a socket that will not connect
 */
export function watchSocket(socket, { onConnect, onEnd }) {
  const ends = endsOf(socket.conn);
  const end = () => {
    if (ends.delete(end)) onEnd();
  };
  ends.add(end);

  const { _onconnect: connect, _onclose: close } = socket;
  socket._onconnect = () => {
    onConnect();
    connect.call(socket);
  };
  socket._onclose = (/** @type {unknown[]} */ ...reason) => {
    if (socket.connected) end();
    return close.apply(socket, reason);
  };
  return end;
}

/**
 * Socket.IO closes its adapters only since 4.7.5, and waits for them only since 4.8.
 * @param {any} server
 * @param {{ onListen: () => void, onClose: () => Promise<void> | undefined }} hooks
 */
export function watchServer(server, { onListen, onClose }) {
  const { bind, close } = server;
  server.bind = (/** @type {unknown} */ engine) => {
    onListen();
    return bind.call(server, engine);
  };

  server.close = async (/** @type {((error?: Error) => void) | undefined} */ callback) => {
    // The handlers of `disconnect` run first.
    const closed = Promise.resolve().then(onClose);
    await close.call(server, (/** @type {Error | undefined} */ error) => closed.then(() => callback?.(error)));
    await closed;
  };
}

/** @param {import('node:events').EventEmitter} connection */
function endsOf(connection) {
  const known = endsByConnection.get(connection);
  if (known) return known;

  /** @type {Set<() => void>} */
  const ends = new Set();
  endsByConnection.set(connection, ends);
  connection.once('close', () => {
    for (const end of ends) end();
  });
  return ends;
}
