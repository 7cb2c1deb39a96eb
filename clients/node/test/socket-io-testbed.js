/** Servers and clients of Socket.IO for the tests of the adapter. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { Server } from 'socket.io';
import { io as dial } from 'socket.io-client';
import { createAdapter } from 'switchboard-service/socket.io';
import { PATIENCE_MS, apis, eventually } from './testbed.js';

/**
 * @import { TestContext } from 'node:test'
 * @import { AdapterSettings } from 'switchboard-service/socket.io'
 */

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
  const own = { apis, leaseMs: PATIENCE_MS, requestsTimeout: PATIENCE_MS, targeted: ['t:*'] };
  const onError = (/** @type {unknown} */ error) => void log.push(`${error}`);
  io.adapter(createAdapter({ ...own, onError, user: (socket) => socket.handshake.auth.user, ...settings }));
  io.use((socket, next) => (socket.join(socket.handshake.auth.rooms ?? []), next()));
  await once(http.listen(0, '127.0.0.1'), 'listening');
  t.after(() => io.close());
  const { port } = /** @type {import('node:net').AddressInfo} */ (http.address());
  return { io, log, url: `http://127.0.0.1:${port}` };
}

/**
 * Connects a client that records its events. Rejects with the error of a refusal.
 * @param {TestContext} t
 * @param {string} url
 * @param {{ user?: unknown, rooms?: unknown[] }} [auth]
 */
export async function connect(t, url, auth = {}) {
  const socket = dial(url, { auth, transports: ['websocket'], forceNew: true, reconnection: false, timeout: PATIENCE_MS });
  /** @type {any[][]} */
  const events = [];
  t.after(() => socket.close());
  socket.onAny((...values) => events.push(values));
  await new Promise((resolve, reject) => socket.on('connect', () => resolve(0)).on('connect_error', reject));
  const got = (/** @type {unknown[][]} */ expected) => eventually(() => assert.deepEqual(events, expected));
  return { socket, events, got };
}
