/** Cluster of the test, its apps, and clients that record what they get. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { setTimeout as pause } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import Service from 'pusher';
import WebSocket from 'ws';

/** @type {typeof import('pusher-js', { with: { 'resolution-mode': 'require' } }).default} */
const PusherJs = createRequire(import.meta.url)('pusher-js');

/**
 * @typedef {{ api: string, clients: string, pid: number }} Process
 * @typedef {{ id: string, key: string, secret: string }} App
 * @type {{ nodes: Process[], gateways: Process[], second: number, program: string }}
 */
export const cluster = JSON.parse(process.env.CLUSTER ?? '');

export const gateway = (/** @type {number} */ n) => cluster.gateways[n - 1] ?? assert.fail();
export const node = (/** @type {number} */ n) => cluster.nodes[n - 1] ?? assert.fail();

/** Waits until `look` returns `wanted`. */
export async function until(/** @type {() => unknown} */ look, /** @type {unknown} */ wanted = true) {
  const end = Date.now() + 20 * cluster.second;
  let seen;
  while (!isDeepStrictEqual((seen = await look()), wanted) && Date.now() < end) {
    await pause(20);
  }
  assert.deepEqual(seen, wanted);
}

/**
 * Request to our own API.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @returns {Promise<any>}
 */
export async function api(method, path, body) {
  const answer = await fetch(`http://${gateway(1).api}${path}`, { method, body: JSON.stringify(body) });
  const text = await answer.text();
  assert.ok(answer.ok, `${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

/** @returns {Promise<App>} */
export const createApp = (settings = {}) => api('POST', '/v1/apps', { client_events: true, ...settings });

/** Library for services, at one listener. */
export function service(/** @type {App} */ { id, key, secret }, address = gateway(1).api) {
  const [host = '', port] = address.split(':');
  return new Service({ appId: id, key, secret, host, port, encryptionMasterKeyBase64: btoa('k'.repeat(32)) });
}

/** @returns {Promise<any>} */
export const query = async (/** @type {Service} */ from, /** @type {string} */ path, params = {}) =>
  (await from.get({ path, params })).json();

/** Starts a server on a free port, and returns its address. */
export async function listen(/** @type {import('node:net').Server} */ server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
}

/**
 * pusher-js, with an application that admits it to everything as `user`.
 * @param {App} app
 * @param {string} address
 * @param {string} user
 * @param {string[]} watchlist
 */
export function client(app, address, user = 'ann', watchlist = []) {
  const [wsHost, port] = address.split(':');
  const signer = service(app);
  const user_info = { name: user.toUpperCase() };
  return new PusherJs(app.key, {
    cluster: '',
    wsHost,
    wsPort: Number(port),
    wssPort: Number(port),
    forceTLS: false,
    enabledTransports: ['ws'],
    channelAuthorization: {
      customHandler({ socketId, channelName }, done) {
        const member = channelName.startsWith('presence-') ? { user_id: user, user_info } : undefined;
        done(null, signer.authorizeChannel(socketId, channelName, member));
      },
    },
    userAuthentication: {
      customHandler: ({ socketId }, done) => done(null, signer.authenticateUser(socketId, { id: user, watchlist })),
    },
  });
}

/** Subscribes, and records all later events of the channel as pairs of name and data. */
export async function join(/** @type {ReturnType<typeof client>} */ pusher, /** @type {string} */ name) {
  const channel = pusher.subscribe(name);
  /** @type {[string, any][]} */
  const events = [];
  channel.bind_global((/** @type {string} */ event, /** @type {unknown} */ data) => {
    if (event !== 'pusher:subscription_succeeded') {
      events.push([event.replace('pusher:', ''), data]);
    }
  });
  await until(() => channel.subscribed);
  return {
    channel,
    events,
    members: () => Object.keys(Reflect.get(channel, 'members').members).sort(),
    /** Arrivals and departures, such as `+ann` and `-ann`. */
    moves: () =>
      events
        .filter(([event]) => event.startsWith('member_'))
        .map(([event, { id }]) => (event === 'member_added' ? '+' : '-') + id),
  };
}

/** Plain WebSocket, for exact frames and for what no library sends. */
export class Raw {
  /** @type {any[]} */
  frames = [];
  code = 0;
  id = '';

  constructor(/** @type {string} */ address, /** @type {string} */ path, options = {}) {
    this.socket = new WebSocket(`ws://${address}${path}`, options);
    this.socket.on('close', (code) => (this.code = code));
    this.socket.on('message', (text) => {
      const frame = JSON.parse(text.toString());
      if (frame.type === 'ping') {
        this.socket.send('{"type":"pong"}');
      } else {
        this.frames.push(frame);
      }
    });
  }

  static async connect(/** @type {App} */ app, address = gateway(1).clients, options = {}) {
    const raw = new Raw(address, `/app/${app.key}?protocol=7`, options);
    raw.id = JSON.parse((await raw.next()).data).socket_id;
    return raw;
  }

  async next() {
    await until(() => this.frames.length > 0 || this.code);
    return this.frames.shift();
  }

  send(/** @type {string} */ event, /** @type {unknown} */ data = {}, more = {}) {
    this.socket.send(JSON.stringify({ event, data, ...more }));
    return this;
  }

  /**
   * @param {App} app
   * @param {string} channel
   * @param {any} [member]
   */
  subscribe(app, channel, member) {
    return this.send('pusher:subscribe', { channel, ...service(app).authorizeChannel(this.id, channel, member) });
  }
}
