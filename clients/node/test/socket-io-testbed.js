/** Servers and clients of Socket.IO for the tests of the adapter. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { Server } from 'socket.io';
import { io as dial } from 'socket.io-client';
import { createAdapter } from 'switchboard-service/socket.io';
import { PATIENCE_MS, apis, eventually, openRelay as openPlainRelay } from './testbed.js';

/**
 * @import { TestContext } from 'node:test'
 * @import { AdapterSettings, SwitchboardAdapter } from 'switchboard-service/socket.io'
 */

/** Settings with which no stall of the machine ends a wait. */
export const SETTINGS = {
  apis,
  leaseMs: PATIENCE_MS,
  requestsTimeout: PATIENCE_MS,
  joinWaitMs: PATIENCE_MS,
  targeted: ['t:*'],
};

/** Servers of the running test. @type {Server[]} */
const servers = [];

function closeServers() {
  return Promise.all(servers.splice(0).map((io) => io.close()));
}

/**
 * Relay that outlasts the servers. A session that loses its relay stays for its lease, and the
 * questions of later tests would wait for that session.
 * @type {typeof openPlainRelay}
 */
export function openRelay(t, api) {
  t.after(closeServers);
  return openPlainRelay(t, api);
}

/**
 * Server whose clients name their user and their rooms in `auth`.
 * @param {TestContext} t
 * @param {Partial<AdapterSettings>} [settings]
 * @param {Partial<import('socket.io').ServerOptions>} [options]
 */
export async function openServer(t, settings, options) {
  /** @type {string[]} */
  const log = [];
  const http = createServer();
  const io = new Server(http, { pingTimeout: PATIENCE_MS, ...options });
  const onError = (/** @type {unknown} */ error) => void log.push(`${error}`);
  io.adapter(createAdapter({ ...SETTINGS, onError, user: (socket) => socket.handshake.auth.user, ...settings }));
  io.use((socket, next) => (socket.join(socket.handshake.auth.rooms ?? []), next()));
  servers.push(io);
  t.after(closeServers);
  return { io, log, url: await listen(http) };
}

/**
 * Opens a server, and waits until it gets messages.
 * @type {typeof openServer}
 */
export async function openReadyServer(t, settings, options) {
  const server = await openServer(t, settings, options);
  await adapterOf(server.io).ready();
  return server;
}

/** @param {Server} io */
export function adapterOf(io) {
  return /** @type {SwitchboardAdapter} */ (io.of('/').adapter);
}

/**
 * Listens on a free port, and returns its URL.
 * @param {import('node:http').Server} http
 */
export async function listen(http) {
  await once(http.listen(0, '127.0.0.1'), 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (http.address());
  return `http://127.0.0.1:${port}`;
}

/**
 * Connects a client that records its events. Rejects with the error of a refusal.
 * @param {TestContext} t
 * @param {string} url
 * @param {{ user?: unknown, rooms?: unknown[] }} [auth]
 * @param {'websocket' | 'polling'} [transport]
 */
export async function connect(t, url, auth = {}, transport = 'websocket') {
  const socket = dial(url, { auth, transports: [transport], forceNew: true, reconnection: false, timeout: PATIENCE_MS });
  /** @type {any[][]} */
  const events = [];
  t.after(() => socket.close());
  socket.onAny((...values) => events.push(values));
  await new Promise((resolve, reject) => {
    socket.on('connect', () => resolve(0));
    socket.on('connect_error', reject).on('disconnect', reject);
  });
  const got = (/** @type {unknown[][]} */ expected) => eventually(() => assert.deepEqual(events, expected));
  return { socket, events, got };
}
