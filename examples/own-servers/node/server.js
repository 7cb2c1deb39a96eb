/** Chat server with rooms: several workers behind one port, on any number of machines. */
import cluster from 'node:cluster';
import { Registry } from 'switchboard-service';
import { WebSocketServer } from 'ws';

const { SWITCHBOARD_APIS = 'http://127.0.0.1:8101,http://127.0.0.1:8102', SWITCHBOARD_KEY } = process.env;
const { HOST = '127.0.0.1', PORT = '8000', WORKERS = '4', PING_MS = '20000', WRITE_MS = '10000' } = process.env;

if (cluster.isPrimary) {
  const workers = Array.from({ length: Number(WORKERS) }, () => cluster.fork());
  cluster.once('listening', (_, { port }) => console.log(`Listening on ws://${HOST}:${port}`));
  onStop(() => {
    for (const worker of workers) worker.process.kill();
  });
} else {
  const server = new WebSocketServer({ host: HOST, port: Number(PORT), maxPayload: 65_536 });
  const sendAway = () => {
    for (const socket of server.clients) socket.close(1012);
  };
  const registry = new Registry({ apis: SWITCHBOARD_APIS, key: SWITCHBOARD_KEY, onDrain: sendAway });
  // A wrong key then shows before the first client.
  registry.start();

  onStop(async () => {
    server.close();
    sendAway();
    await registry.close();
    process.exit();
  });

  server.on('connection', (socket, request) => {
    socket.on('error', () => socket.terminate());
    if (registry.draining) return socket.close(1012);
    keepAlive(socket);

    // Check a token or a cookie here, and take the user from it.
    const { user = '', room = 'lobby' } = Object.fromEntries(new URLSearchParams(request.url?.split('?')[1]));
    serve(registry, socket, user, `room:${room}`).catch(() => socket.close(1008, 'invalid user or room'));
  });
}

/**
 * Handles the signal of Docker and systemd, and that of Ctrl-C and pm2.
 * @param {() => unknown} stop
 */
function onStop(stop) {
  process.on('SIGTERM', stop).on('SIGINT', stop);
}

/**
 * @param {Registry} registry
 * @param {import('ws').WebSocket} socket
 * @param {string} user
 * @param {string} room
 */
async function serve(registry, socket, user, room) {
  // The registry limits the writes that wait, and the deadline ends a client that stops reading.
  const send = async (/** @type {object} */ frame) => {
    const text = JSON.stringify(frame);
    const deadline = setTimeout(() => socket.terminate(), Number(WRITE_MS));
    const error = await new Promise((resolve) => socket.send(text, resolve));
    clearTimeout(deadline);
    return !error;
  };

  const registration = registry.register(user, {
    push: send,
    close: (code, reason) => socket.close(code, reason),
    missed: () => send({ event: 'missed' }), // The client then loads its state again.
  });

  socket.on('close', () => registry.unregister(registration));
  socket.on('message', async (text) => {
    if (!(await registry.mayServe(registration))) return;
    // The registry logs a refused push.
    registry.pushToTopic(room, { event: 'said', data: { user, text: `${text}` } }).catch(() => {});
  });

  // Every push after the welcome finds this client, by its user and by its room.
  if (await registry.join(registration, room)) send({ event: 'welcome', data: { worker: process.pid } });
}

/**
 * Pings a client, and drops it if it has not answered by the next ping.
 * @param {import('ws').WebSocket} socket
 */
function keepAlive(socket) {
  let hasAnswered = true;
  const timer = setInterval(() => {
    if (!hasAnswered) return socket.terminate();
    hasAnswered = false;
    socket.ping();
  }, Number(PING_MS));

  socket.on('pong', () => (hasAnswered = true));
  socket.on('close', () => clearInterval(timer));
}
