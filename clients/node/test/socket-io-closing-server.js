/** Server that closes at the event `stop`. Its handler of `disconnect` goes on after the close. */
import { createServer } from 'node:http';
import { Server } from 'socket.io';
import { createAdapter } from 'switchboard-service/socket.io';

const settings = JSON.parse(process.argv[2] ?? '');
const http = createServer();
const io = new Server(http, { adapter: createAdapter(settings), pingTimeout: settings.leaseMs });
io.of('/unused');

io.on('connection', (socket) => {
  const closed = new Promise((resolve) => socket.on('stop', () => io.close(resolve)));
  const tellRoom = async (/** @type {string} */ event) => {
    const others = await io.in('t:closing').fetchSockets();
    io.to('t:closing').emit(event, others.length);
  };

  socket.on('disconnect', async () => {
    await tellRoom('during');
    await closed;
    io.to('t:closing').emit('closed');
    await tellRoom('after');
  });
});

await /** @type {import('switchboard-service/socket.io').SwitchboardAdapter} */ (io.of('/').adapter).ready();
http.listen(0, '127.0.0.1', () => console.log(JSON.stringify(http.address())));
