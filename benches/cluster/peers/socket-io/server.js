// Socket.IO server with the sharded Redis adapter, and the route for pushes of the benchmark.
// Usage: node server.js HOST PORT REDIS_ADDRESS

import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

import { createShardedAdapter } from '@socket.io/redis-adapter';
import { createClient } from 'redis';
import { Server } from 'socket.io';

const [host, port, redis] = process.argv.slice(2);
const publisher = createClient({ url: `redis://${redis}` });
const subscriber = publisher.duplicate();
await Promise.all([publisher.connect(), subscriber.connect()]);

const server = createServer(async (request, response) => {
  const user = request.url?.split('/')[3] ?? '';
  try {
    io.to(user).emit('push', await text(request));
    response.end('accepted');
  } catch {
    // The caller has gone.
    response.destroy();
  }
});
const io = new Server(server, { transports: ['websocket'], adapter: createShardedAdapter(publisher, subscriber) });
io.on('connection', (socket) => void socket.join(String(socket.handshake.query.user)));
server.listen(Number(port), host);
