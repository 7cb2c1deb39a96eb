// WebSocket server on `ws`, with one of three routers for pushes to the users of other servers.
// Clients connect to `/ws?user=NAME`, with `&exclusive` to replace the user's other sockets.
// The benchmark posts its commands to the same port.
// Usage: node server.js HOST PORT switchboard|registry|naive-registry|pub-sub BACKEND_ADDRESS TTL_MS

import { WebSocketServer } from 'ws';

import { commands } from './commands.js';
import { createCommandServer } from './load.js';
import { pubSub, redisRegistry } from './redis.js';
import { switchboard } from './switchboard.js';

/**
 * Part of a WebSocket that the routers use.
 * @typedef {object} Socket
 * @property {number} readyState
 * @property {(text: string) => void} send
 * @property {(code: number, reason: string) => void} close
 * @property {(event: 'close', listener: () => void) => unknown} on
 */

/**
 * Way from a user's name to the sockets of that user, at whichever server they are.
 * @typedef {object} Router
 * @property {(user: string, socket: Socket, isExclusive?: boolean) => Promise<void>} add resolves
 *   when every later push finds the socket. The router removes the socket when it closes
 * @property {(user: string, data: string) => Promise<void>} push rejects for a known failure
 * @property {(users: string[]) => Promise<boolean>} [isAnyOnline]
 */

const [host = '', port = '', kind = '', backend = '', ttlMs = ''] = process.argv.slice(2);

/** @type {Record<string, () => Promise<Router>>} */
const routers = {
  switchboard: async () => switchboard(backend),
  registry: () => redisRegistry(backend, Number(ttlMs)),
  'naive-registry': () => redisRegistry(backend, Number(ttlMs), { isNaive: true }),
  'pub-sub': () => pubSub(backend),
};
const router = await routers[kind]?.();
if (!router) throw new Error(`there is no router ${kind}`);

const server = createCommandServer(commands, router);
new WebSocketServer({ server, path: '/ws' }).on('connection', async (socket, request) => {
  socket.on('error', () => socket.terminate());
  const query = new URL(request.url ?? '', 'http://localhost').searchParams;
  await router.add(query.get('user') ?? '', socket, query.has('exclusive'));
  socket.send(JSON.stringify({ type: 'welcome' }));
});
server.listen(Number(port), host);
