/**
 * Server under test. It runs the functions that a script posts, so that each script is plain code
 * for Socket.IO. Only the holder of the run's key may post one.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { buffer } from 'node:stream/consumers';
import { Server } from 'socket.io';
import { PATIENCE_MS } from '../../harness/time.js';
import { deserialize, serialize } from './values.js';

/**
 * @import { Emitter } from '@socket.io/redis-emitter'
 * @import { Socket } from 'socket.io'
 * @typedef {{ adapter: any, emitter: Emitter, subscribed?: () => Promise<unknown> }} Backend
 */

/**
 * First argument of a posted function.
 * @typedef {object} Scene
 * @property {Server} io
 * @property {Emitter} emitter
 * @property {(name: string) => Socket} socket the socket of a client of this server
 * @property {(name: string) => string} id the socket ID of any client
 * @property {(sockets: { data: any }[]) => string[]} names sorted names of the clients
 * @property {number} patience timeout that only a failing case reaches
 */

const { ADAPTER, LEASE_MS, LISTEN, REDIS_URL, SERVER_NAME, SWITCHBOARD_APIS, SWITCHBOARD_KEY } = process.env;

/** Patterns of `targeted`, and the source of the function that emits through the other adapter. */
const { TARGETED, FORWARD } = process.env;

/** Time beyond every run. Pings would close blocked sockets, and drop volatile packets. */
const NEVER_MS = 3_600_000;

const { adapter, emitter, subscribed } = await (ADAPTER === 'redis' ? redis() : switchboard());
const http = createServer({ keepAliveTimeout: NEVER_MS }, async (request, response) => {
  if (request.headers.authorization !== SWITCHBOARD_KEY) response.writeHead(401).end();
  else response.end(await evaluate(deserialize(await buffer(request))));
});
const io = new Server(http, {
  adapter,
  cleanupEmptyChildNamespaces: true,
  connectTimeout: NEVER_MS,
  pingInterval: NEVER_MS,
  pingTimeout: NEVER_MS,
});
for (const namespace of [io.of('/'), io.of('/chat'), io.of(/^\/team-/)]) namespace.use(admit).on('connection', serve);
for (const namespace of [io.of('/'), io.of('/chat')]) namespace.on('census', (tag, answer) => answer([SERVER_NAME, tag]));
if (FORWARD) {
  const other = await (ADAPTER === 'redis' ? switchboard() : redis());
  new Function(`return ${FORWARD}`)()(io, other.emitter);
}
await subscribed?.();
const { hostname, port } = new URL(`http://${LISTEN}`);
http.listen(Number(port), hostname);

/** @returns {Promise<Backend>} */
async function redis() {
  const { createClient } = await import('redis');
  const { createAdapter } = await import('@socket.io/redis-adapter');
  const { Emitter } = await import('@socket.io/redis-emitter');
  const open = () => createClient({ url: REDIS_URL, socket: { connectTimeout: PATIENCE_MS } }).connect();
  const [publisher, subscriber, writer] = await Promise.all([open(), open(), open()]);
  return {
    adapter: createAdapter(publisher, subscriber, { requestsTimeout: NEVER_MS }),
    emitter: new Emitter(writer),
    // This adapter does not wait for its subscriptions. Ours gets no such help.
    subscribed: () => subscriber.ping(),
  };
}

/** @returns {Promise<Backend>} */
async function switchboard() {
  const library = createRequire(`${process.env.NODE_LIBRARY}/package.json`);
  const { Emitter, createAdapter } = await import(library.resolve('switchboard-service/socket.io'));
  const common = {
    apis: SWITCHBOARD_APIS,
    key: SWITCHBOARD_KEY,
    targeted: TARGETED ? TARGETED.split(',') : undefined,
    // Only an error that counts messages is the report of a loss.
    onError: (/** @type {any} */ error) => console.error(`${error.body?.messages ? 'LOSS ' : ''}${error}`),
  };
  const patient = { leaseMs: Number(LEASE_MS), requestsTimeout: NEVER_MS, joinWaitMs: NEVER_MS };
  const adapter = createAdapter({
    ...common,
    ...(process.env.TIMEOUTS === 'patient' && patient),
    user: (/** @type {Socket} */ socket) => socket.handshake.auth.user,
    onMissed: (/** @type {Socket} */ socket) => socket.emit('missed'),
  });
  return { adapter, emitter: new Emitter(common) };
}

/**
 * @param {Socket} socket
 * @param {(error?: Error) => void} next
 */
async function admit(socket, next) {
  const { name, roomsBefore = [], isUnwanted } = socket.handshake.auth;
  socket.data = { name, server: SERVER_NAME };
  await subscribed?.();
  for (const room of roomsBefore) socket.join(room);
  next(isUnwanted ? new Error('unwanted') : undefined);
}

/** @param {Socket} socket */
function serve(socket) {
  for (const room of socket.handshake.auth.rooms ?? []) socket.join(room);
  socket.emit('welcome');
  socket.on('join', async (room, done) => done(await socket.join(room)));
  socket.on('join-unawaited', (room, done) => {
    socket.join(room);
    done();
  });
  socket.on('send', (room, text, done) => done(socket.nsp.to(room).emit('text', text)));
  socket.on('block', (file) => {
    writeFileSync(file, '');
    while (existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  });
}

/** @param {{ source: string, parameters: unknown[], ids: Record<string, string> }} posted */
async function evaluate({ source, parameters, ids }) {
  const id = (/** @type {string} */ name) => String(ids[name]);
  /** @type {Scene} */
  const scene = {
    io,
    emitter,
    id,
    socket(name) {
      const socket = [...io._nsps.values()].map(({ sockets }) => sockets.get(id(name))).find(Boolean);
      if (!socket) throw new Error(`${name} is not at ${SERVER_NAME}`);
      return socket;
    },
    names: (sockets) => sockets.map(({ data }) => data.name).sort(),
    patience: PATIENCE_MS,
  };
  try {
    await subscribed?.();
    return serialize({ result: await new Function(`return ${source}`)()(scene, ...parameters) });
  } catch (error) {
    return serialize({ error: error instanceof Error ? error.stack : String(error) });
  }
}
