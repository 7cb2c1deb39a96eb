// Frame of a push at a client, which is the same with all routers.

/**
 * Writes a push to a socket. Returns false if the socket is closed.
 * @param {import('ws').WebSocket} socket
 * @param {unknown} data
 */
export function write(socket, data) {
  if (socket.readyState !== socket.OPEN) return false;
  socket.send(JSON.stringify({ type: 'push', data }));
  return true;
}
