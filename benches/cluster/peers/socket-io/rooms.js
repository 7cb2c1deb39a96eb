// Socket.IO server on one of four adapters, or on none. It joins its sockets to rooms and emits to
// rooms on the commands of the benchmark, which arrive at the port of the clients.
// Usage: node rooms.js HOST PORT targeted|untargeted|classic|sharded|direct BACKEND_ADDRESS
// `direct` takes the hosts of all servers from the variable HOSTS.

import { readFileSync } from 'node:fs';

import { Server } from 'socket.io';

import { atRate, burst, createCommandServer, pace } from '../ws-server/load.js';
import { direct } from './direct.js';
import { redisAdapter } from './redis.js';

/** @import { Socket } from 'socket.io' */

/**
 * @typedef {object} Rooms
 * @property {string} name of the one room, or the prefix of the room of each user
 * @property {boolean} shared whether all sockets have one room
 * @property {number} [rate] joins per second; without it, all sockets join at once
 */

const [host = '', port = '', kind = '', backend = ''] = process.argv.slice(2);

const userOf = (/** @type {{ handshake: Socket['handshake'] }} */ socket) => String(socket.handshake.query.user);

/**
 * @param {Socket} socket
 * @param {Rooms} rooms
 */
const roomOf = (socket, { name, shared }) => `room:${name}${shared ? '' : userOf(socket)}`;

async function createAdapter() {
  if (kind === 'direct') return undefined;
  if (kind === 'classic' || kind === 'sharded') return redisAdapter(kind, backend);
  const switchboard = await import('../../../../clients/node/src/socket-io/index.js');
  const targeted = kind === 'targeted' ? ['room:*'] : [];
  return switchboard.createAdapter({ apis: `http://${backend}`, user: userOf, targeted });
}

let lastId = 0;

/** @type {import('./direct.js').Emit} */
const emitByAdapter = (room, message) => void io.to(`room:${room}`).emit('message', message);
const emit = kind === 'direct' ? direct(host, `${process.env.HOSTS}`.split(','), emitByAdapter) : emitByAdapter;

const router = {
  /**
   * Emits a chat message.
   * @param {string} room
   * @param {string} text
   */
  async push(room, text) {
    const from = { id: 4711, name: 'Alice Example' };
    emit(room, { id: ++lastId, room, from, text, sentAt: Date.now() });
  },
};

/**
 * Joins each socket to its room, and returns the sum of the waits in nanoseconds.
 * @param {unknown} _
 * @param {Rooms} rooms
 */
async function join(_, rooms) {
  const sockets = [...io.sockets.sockets.values()];
  let waitedMs = 0;
  await atRate(rooms.rate ?? Infinity, sockets.length, async (n) => {
    const [socket, began] = [/** @type {Socket} */ (sockets[n]), performance.now()];
    await socket.join(roomOf(socket, rooms));
    waitedMs += performance.now() - began;
  });
  return Math.round(waitedMs * 1e6);
}

/**
 * Joins one socket to rooms, each after the one before, and returns the nanoseconds.
 * @param {unknown} _
 * @param {{ rooms: string[] }} body
 */
async function chain(_, { rooms }) {
  const [socket] = io.sockets.sockets.values();
  const began = performance.now();
  for (const room of rooms) await socket?.join(`room:${room}`);
  return Math.round((performance.now() - began) * 1e6);
}

/**
 * Takes each socket out of its room, and returns the number of sockets.
 * @param {unknown} _
 * @param {Rooms} rooms
 */
async function leave(_, rooms) {
  const sockets = [...io.sockets.sockets.values()];
  await Promise.all(sockets.map((socket) => socket.leave(roomOf(socket, rooms))));
  return sockets.length;
}

/** Bytes that this process has read so far, from sockets and anything else. */
const read = async () => Number(/rchar: (\d+)/.exec(readFileSync('/proc/self/io', 'utf8'))?.[1]);

const server = createCommandServer({ burst, pace, join, chain, leave, read }, router);
/** @type {Server} */
const io = new Server(server, { transports: ['websocket'], adapter: await createAdapter() });
server.listen(Number(port), host);
