/** Socket.IO server with the adapter. It emits numbers to a room, on a channel of its own. */
import { createServer } from 'node:http';
import { Server } from 'socket.io';
import { createAdapter } from 'switchboard-service/socket.io';

const EMIT_EVERY_MS = 200;

const { SWITCHBOARD_APIS: apis = '', SWITCHBOARD_KEY: key, PORT } = process.env;

const server = createServer();
const io = new Server(server);
io.adapter(createAdapter({ apis, key, user: (socket) => socket.handshake.auth.user, targeted: ['room:*'] }));
io.on('connection', (socket) => socket.join('room:io'));

await /** @type {import('switchboard-service/socket.io').SwitchboardAdapter} */ (io.of('/').adapter).ready();
server.listen(Number(PORT), '127.0.0.1');

let number = 0;
const emitting = setInterval(() => io.to('room:io').emit('number', [`io-${PORT}`, number++]), EMIT_EVERY_MS);

process.on('SIGTERM', () => {
  clearInterval(emitting);
  void io.close();
});
