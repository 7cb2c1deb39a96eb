// Socket.IO server with a Redis adapter, and the routes for pushes and calls of the benchmark.
// Usage: node server.js HOST PORT REDIS_ADDRESS sharded|classic

import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

import { Server } from 'socket.io';

import { redisAdapter } from './redis.js';

const [host, port, redis = '', kind = ''] = process.argv.slice(2);
const adapter = await redisAdapter(kind, redis);

/**
 * Asks the socket of a user, at whichever server it is, and responds with its answer.
 * @param {string} user
 * @param {{ event: string, data: string, timeout_ms: number }} body
 * @param {import('node:http').ServerResponse} response
 */
async function call(user, { event, data, timeout_ms }, response) {
  try {
    const [reply] = await io.to(user).timeout(timeout_ms).emitWithAck(event, data);
    response.statusCode = reply === undefined ? 404 : 200;
    response.end(JSON.stringify({ reply }));
  } catch (error) {
    response.statusCode = 504;
    response.end(String(error));
  }
}

const server = createServer(async (request, response) => {
  const [, , , user = '', verb] = request.url?.split('/') ?? [];
  try {
    const body = await text(request);
    if (verb === 'call') return await call(user, JSON.parse(body), response);
    io.to(user).emit('push', body);
    response.end('accepted');
  } catch {
    // The caller has gone.
    response.destroy();
  }
});
const io = new Server(server, { transports: ['websocket'], adapter });
io.on('connection', (socket) => void socket.join(String(socket.handshake.query.user)));
server.listen(Number(port), host);
