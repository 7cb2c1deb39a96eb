/** WebSocket server whose users Switchboard finds, whichever server they are connected to. */
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { Registry } from 'switchboard-service';
import { WebSocketServer } from 'ws';

const {
  SWITCHBOARD_APIS = 'http://127.0.0.1:8101,http://127.0.0.1:8102',
  SWITCHBOARD_KEY,
  NAME = 'chat-1',
  HOST = '127.0.0.1',
  PORT = '8000',
  LEASE_MS = '10000',
  PING_MS = '30000',
  WRITE_MS = '10000',
} = process.env;

/** Longest user ID that Switchboard accepts. */
const USER_BYTES_MAX = 255;

/** Size of the unwritten frames at which a client gets no further answer, and is dropped. */
const BACKLOG_BYTES_MAX = 32 << 20;

/** Time over which a stopping server sends its clients away, so that they reconnect in turn. */
const DRAIN_MS = 2000;

const server = createServer((_, response) => void response.writeHead(404).end());
await new Promise((resolve) => server.listen(Number(PORT), HOST, () => resolve(undefined)));
const address = /** @type {import('node:net').AddressInfo} */ (server.address());

const registry = new Registry({
  apis: SWITCHBOARD_APIS,
  key: SWITCHBOARD_KEY,
  gateway: NAME,
  leaseMs: Number(LEASE_MS),
  onDrain: sendAway,
});
registry.start();

let stopping = false;
const sockets = new WebSocketServer({
  server,
  path: '/ws',
  verifyClient: (_, done) => done(!stopping && !registry.draining, 503),
});

/** @type {WeakSet<import('ws').WebSocket>} */
const silent = new WeakSet();

sockets.on('connection', async (socket, request) => {
  socket.on('error', () => socket.terminate());

  // Check a token or a cookie here, and take the user from it.
  const user = new URL(request.url ?? '', 'http://localhost').searchParams.get('user') ?? '';
  if (user === '' || Buffer.byteLength(user) > USER_BYTES_MAX) {
    socket.close(1008, 'user: missing or too long');
    return;
  }

  /** @type {import('switchboard-service').Client} */
  const client = {
    push: (message) => send(socket, message),
    close: (code, reason) => socket.close(code, reason),
    // The client then loads its state again.
    missed: () => send(socket, { from: NAME, missed: true }),
  };
  const connection = registry.register(user, client, { policy: 'newest_wins' });

  socket.on('close', () => registry.unregister(connection));
  socket.on('pong', () => silent.delete(socket));
  socket.on('message', async (data) => {
    if (!(await registry.mayServe(connection))) return;
    // The registry limits only its own writes.
    if (socket.bufferedAmount > BACKLOG_BYTES_MAX) socket.terminate();
    else send(socket, { from: NAME, echo: String(data) });
  });

  // This waits for the registration, so every push after the welcome finds the user.
  if (await registry.mayServe(connection)) send(socket, { from: NAME, welcome: user });
});

// A client that did not answer the last ping is gone.
setInterval(() => {
  for (const socket of sockets.clients) {
    if (silent.has(socket)) socket.terminate();
    silent.add(socket);
    socket.ping();
  }
}, Number(PING_MS)).unref();

/**
 * Writes a frame, and drops a client that does not take it in time.
 * @param {import('ws').WebSocket} socket
 * @param {object} frame
 * @returns {Promise<boolean>}
 */
async function send(socket, frame) {
  const text = JSON.stringify(frame);
  const deadline = setTimeout(() => socket.terminate(), Number(WRITE_MS));
  const error = await new Promise((resolve) => socket.send(text, resolve));
  clearTimeout(deadline);
  return !error;
}

/** Closes all sockets, a few at a time. Their clients connect to other servers. */
async function sendAway() {
  const clients = [...sockets.clients];
  for (const [index, socket] of clients.entries()) {
    socket.close(1012, 'restart');
    if (index % Math.ceil(clients.length / 100) === 0) await sleep(DRAIN_MS / 100);
  }
}

process.once('SIGTERM', stop).once('SIGINT', stop);

async function stop() {
  stopping = true;
  await sendAway();
  await registry.close();
  process.exit();
}

console.log(JSON.stringify({ url: `ws://${HOST}:${address.port}/ws` }));
