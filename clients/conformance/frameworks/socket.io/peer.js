/** Real client of Socket.IO, and its form for the common faults. */
import { io } from 'socket.io-client';
import { PATIENCE_MS } from '../../harness/time.js';

/**
 * @import { Server } from '../../harness/server.js'
 * @import { Peer } from '../engine/framework.js'
 */

/**
 * Opens a socket with a connection of its own, which is never opened again.
 * @param {Server} server
 * @param {object} auth
 * @param {string} [namespace]
 * @param {string} [transport]
 */
export function open(server, auth, namespace = '/', transport = 'websocket') {
  const options = { auth, transports: [transport], forceNew: true, reconnection: false, timeout: PATIENCE_MS };
  return io(`http://${server.address}${namespace}`, options);
}

/**
 * Waits for an event of a new socket, and throws if the server refuses the socket.
 * @param {ReturnType<typeof open>} socket
 * @param {string} event
 * @returns {Promise<void>}
 */
export function accepted(socket, event) {
  return new Promise((resolve, reject) => {
    setTimeout(() => reject(new Error(`a new socket gets no ${event} in ${PATIENCE_MS / 1000} s`)), PATIENCE_MS);
    socket.once(event, () => resolve()).once('connect_error', reject);
  });
}

/**
 * @param {Server} server
 * @param {string} user
 * @returns {Promise<Peer>}
 */
export async function connect(server, user) {
  const socket = open(server, { name: user, user });
  /** @type {Peer} */
  const peer = {
    join: (room) => socket.timeout(PATIENCE_MS).emitWithAck('join', room),
    send: (room, text) => socket.timeout(PATIENCE_MS).emitWithAck('send', room, text),
    block: (path) => socket.emit('block', path),
    received: [],
    missed: 0,
    get isOpen() {
      return socket.connected;
    },
    close: () => socket.close(),
  };
  socket.on('text', (text) => peer.received.push(text)).on('missed', () => peer.missed++);
  await accepted(socket, 'welcome');
  return peer;
}
