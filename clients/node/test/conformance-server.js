/** Server under test for `clients/conformance`, written with the public API alone. */
import cluster from 'node:cluster';
import { EventEmitter, once } from 'node:events';
import { HandlerError, Registry } from 'switchboard-service';
import { WebSocketServer } from 'ws';

/**
 * @import { Client, Message, RegisterOptions, Registration } from 'switchboard-service'
 * @import { WebSocket } from 'ws'
 */

const { SWITCHBOARD_APIS = '', SWITCHBOARD_KEY, SWITCHBOARD_APP, LISTEN, LEASE_MS, WORKERS = '1' } = process.env;
const { REATTACH_MS } = process.env;

// The primary creates a registry too, and never starts it.
const registry = new Registry({
  apis: SWITCHBOARD_APIS,
  key: SWITCHBOARD_KEY,
  app: SWITCHBOARD_APP || undefined,
  leaseMs: LEASE_MS ? Number(LEASE_MS) : undefined,
  reattachMs: REATTACH_MS ? Number(REATTACH_MS) : undefined,
  onDrain: () => sockets.forEach((socket) => socket.close(1012)),
  onMessage: (message) => sockets.forEach((socket) => write(socket, 'message', message)),
  onClusterLost: () => events.push('lost'),
  onClusterRegained: () => events.push('regained'),
});

/** @type {Set<WebSocket>} */
const sockets = new Set();

/** @type {string[]} */
const events = [];

/** Result of all writes to a socket after `block`. @type {WeakMap<WebSocket, Promise<boolean>>} */
const blocks = new WeakMap();

/**
 * @param {WebSocket} socket
 * @param {object} frame
 */
function send(socket, frame) {
  socket.send(JSON.stringify(frame));
}

/**
 * @param {WebSocket} socket
 * @param {string} type
 * @param {Message} message
 */
function write(socket, type, message) {
  if (message.data instanceof Buffer) socket.send(message.data);
  else send(socket, { type, ...message, ...message.trace });
  return socket.readyState === socket.OPEN;
}

/**
 * @param {WebSocket} socket
 * @param {EventEmitter} answers
 * @returns {Client}
 */
function clientOf(socket, answers) {
  return {
    push: (message) => blocks.get(socket) ?? write(socket, 'push', message),
    published: (message) => write(socket, 'published', message),
    close: (code, reason) => socket.close(code, reason),
    missed: () => send(socket, { type: 'missed' }),
    member: (event) => send(socket, event),
    async answerCall({ id, event, data, trace }, signal) {
      send(socket, { type: 'call', id, event, data, ...trace });
      signal.addEventListener('abort', () => send(socket, { type: 'cancel', id }));
      const [answer] = await once(answers, `re:${id}`, { signal });
      if (answer.error) throw new HandlerError(answer.error.code, answer.error.message);
      return answer.data;
    },
  };
}

/** @param {any} command */
function push({ user, connection, topic, topics, session, event, data, data_b64, ack, timeout_ms: timeoutMs }) {
  const message = { event, data: data_b64 === undefined ? data : Buffer.from(data_b64, 'base64'), ack, timeoutMs };
  if (user !== undefined) return registry.pushToUser(user, message);
  if (connection !== undefined) return registry.pushToConnection(connection, message);
  if (topic !== undefined) return registry.pushToTopic(topic, message);
  if (topics !== undefined) return registry.pushToTopics(topics, message);
  return session === undefined ? registry.broadcast(message) : registry.pushToSession(session, message);
}

/**
 * @param {WebSocket} socket
 * @param {Registration} registration
 * @param {any} command
 * @returns {Promise<object | void>} fields of `done`
 */
async function run(socket, registration, command) {
  switch (command.do) {
    case 'join':
      if (command.members) return { users: await registry.join(registration, command.topic, { members: true }) };
      return (await registry.join(registration, command.topic)) ? {} : { error: 'closed or left' };
    case 'leave':
      return registry.leave(registration, command.topic);
    case 'push': {
      const result = await push(command);
      const receipts = 'results' in result ? result.results : [];
      return { outcome: result.outcome, replies: receipts.filter(({ reply }) => reply).length };
    }
    case 'serve':
      return { may: await registry.mayServe(registration) };
    case 'status': {
      const status = registry.status();
      return { status: { ...status, error: status.error?.message }, events };
    }
    case 'block':
      blocks.set(socket, new Promise((resolve) => socket.once('close', () => resolve(false))));
      return {};
    case 'call': {
      const options = { waitMs: command.wait_ms, timeoutMs: command.timeout_ms };
      const result = await registry.call(command.user, command.event, command.data, options);
      const { outcome, reply, reason } = { reply: undefined, reason: undefined, ...result };
      return { outcome, reply, reason };
    }
    default:
      throw new Error(`unknown command ${command.do}`);
  }
}

/**
 * @param {WebSocket} socket
 * @param {URLSearchParams} query
 */
async function serve(socket, query) {
  const { user = '', policy, device, max } = Object.fromEntries(query);
  const options = /** @type {RegisterOptions} */ ({ policy, device, max: max ? Number(max) : undefined });
  const answers = new EventEmitter().setMaxListeners(0);
  const registration = registry.register(user, clientOf(socket, answers), options);
  sockets.add(socket);
  socket.on('close', () => (sockets.delete(socket), registry.unregister(registration)));
  socket.on('message', async (text) => {
    const command = JSON.parse(`${text}`);
    if (command.do === 'answer') return void answers.emit(`re:${command.re}`, command);
    const fields = await run(socket, registration, command).catch((error) => ({ error: `${error}` }));
    try {
      send(socket, { type: 'done', re: command.id, ...fields });
    } catch {
      send(socket, { type: 'done', re: command.id, ...fields, reply: undefined });
    }
  });
  if (!(await registry.mayServe(registration))) return;
  const connection = registration.connection ?? null;
  send(socket, { type: 'welcome', pid: process.pid, session: connection && registry.session, connection });
}

if (cluster.isPrimary && WORKERS !== '1') {
  const workers = Array.from({ length: Number(WORKERS) }, () => cluster.fork());
  process.on('SIGTERM', () => workers.forEach((worker) => worker.process.kill()));
} else {
  const { hostname: host, port } = new URL(`ws://${LISTEN}`);
  new WebSocketServer({ host, port: Number(port) }).on('connection', (socket, request) => {
    socket.on('error', () => socket.terminate());
    serve(socket, new URL(request.url ?? '', 'ws://server').searchParams).catch(() => socket.close(1008));
  });
  process.on('SIGTERM', () => registry.close().then(() => process.exit()));
}
