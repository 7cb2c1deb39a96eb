// Frame of a push at a client, which is the same with all routers.

import { WebSocket } from 'ws';

/**
 * Writes a push to a socket. Returns false if the socket is closed.
 * @param {import('./server.js').Socket} socket
 * @param {unknown} data
 */
export function write(socket, data) {
  if (socket.readyState !== WebSocket.OPEN) return false;
  socket.send(JSON.stringify({ type: 'push', data }));
  return true;
}
