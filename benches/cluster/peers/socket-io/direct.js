// Floor for every adapter: each server knows the server of each user, and writes an emit straight
// to it. There is no broker, no directory, no confirmation and no bound on a queue.

import { connect, createServer } from 'node:net';

/** Port at which each server takes the emits of the others. */
const PORT = 8001;

/** @typedef {(room: string, message: object) => void} Emit */

/**
 * Returns the function that emits to the room of a user. The user `uN` is at the server `N` modulo
 * the number of servers.
 * @param {string} host of this server
 * @param {string[]} hosts of all servers
 * @param {Emit} emitHere
 * @returns {Emit}
 */
export function direct(host, hosts, emitHere) {
  createServer((socket) => {
    let rest = '';
    socket.setEncoding('utf8').on('data', (text) => {
      const lines = `${rest}${text}`.split('\n');
      rest = lines.pop() ?? '';
      for (const [room, message] of lines.map((line) => JSON.parse(line))) emitHere(room, message);
    });
  }).listen(PORT, host);
  const emits = hosts.map((other) => (other === host ? emitHere : emitTo(other)));
  return (room, message) => emits[Number(room.slice(1)) % emits.length]?.(room, message);
}

/**
 * The emits of one turn of the event loop share a write.
 * @param {string} host
 * @returns {Emit}
 */
function emitTo(host) {
  /** @type {import('node:net').Socket | undefined} */
  let socket;
  let lines = '';
  const flush = () => {
    (socket ??= connect({ host, port: PORT, noDelay: true })).write(lines);
    lines = '';
  };
  return (room, message) => {
    if (lines === '') setImmediate(flush);
    lines += `${JSON.stringify([room, message])}\n`;
  };
}
