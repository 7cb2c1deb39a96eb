/** Real client that commands its server, and its form for the common faults. */
import { PATIENCE_MS } from '../../harness/time.js';
import { accepted, open } from '../socket.io/peer.js';

/**
 * @import { Server } from '../../harness/server.js'
 * @import { Peer } from '../engine/framework.js'
 * @typedef {ReturnType<typeof open>} Socket
 * @typedef {{ method: string, by?: 'server' | 'writer', [argument: string]: unknown }} Command
 */

/**
 * Makes the server of a socket carry out commands without a pause, and returns their results.
 * @param {Socket} socket
 * @param {Command[]} commands
 * @returns {Promise<any[]>}
 */
export function command(socket, ...commands) {
  return socket.timeout(PATIENCE_MS).emitWithAck('do', commands);
}

/**
 * @param {Server} server
 * @param {string} user
 * @returns {Promise<Peer>}
 */
export async function connect(server, user) {
  const socket = open(server, { user });
  /** The server runs its handlers side by side. @type {Promise<unknown>} */
  let latest = Promise.resolve();
  /** @type {Peer} */
  const peer = {
    join: (room) => command(socket, { method: 'enter_room', sid: socket.id, room }),
    send: (room, data) => (latest = latest.then(() => command(socket, { method: 'emit', event: 'text', data, room }))),
    block: (path) => socket.emit('block', path),
    received: [],
    missed: 0,
    get isOpen() {
      return socket.connected;
    },
    close: () => socket.close(),
  };
  socket.on('text', (text) => peer.received.push(text)).on('missed', () => peer.missed++);
  await accepted(socket, 'connect');
  return peer;
}
