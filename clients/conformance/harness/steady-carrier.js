/** Proxy with which a server keeps its session and its stream through a stall of the machine. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { WebSocket, WebSocketServer } from 'ws';

/**
 * @import { IncomingHttpHeaders } from 'node:http'
 * @import { AddressInfo } from 'node:net'
 */

const KEY_HEADERS = ['authorization', 'x-api-key'];

/** Times in place of those in the frames. Frequent renewals tell a server of a drain soon. */
const TIMES = new Map([
  ['lease_ms', 60_000],
  ['heartbeat_ms', 60_000],
  ['renew_every_ms', 300],
]);

export class SteadyCarrier {
  /** Whether a server has asked for the end of its session. It need not wait for a slow answer. */
  hasSeenEnd = false;
  #api;

  #listener = createServer((request, response) => {
    this.hasSeenEnd ||= request.method === 'DELETE' && `${request.url}`.startsWith('/v1/sessions/');
    response.writeHead(503).end();
  });

  /** Refuses a second stream, which would fence the first one. @type {WebSocketServer} */
  #streams = new WebSocketServer({ server: this.#listener, verifyClient: () => this.#streams.clients.size === 0 });

  /** @param {string} api */
  constructor(api) {
    this.#api = api;
    this.#streams.on('connection', (socket, request) => this.#carry(socket, request.headers));
  }

  /**
   * @param {string} host
   * @returns {Promise<string>} URL
   */
  async listen(host) {
    await once(this.#listener.listen(0, host), 'listening');
    return `http://${host}:${/** @type {AddressInfo} */ (this.#listener.address()).port}`;
  }

  /**
   * @param {WebSocket} server which sends nothing before the gateway's `hello`
   * @param {IncomingHttpHeaders} received
   */
  #carry(server, received) {
    const headers = Object.fromEntries(Object.entries(received).filter(([name]) => KEY_HEADERS.includes(name)));
    const gateway = new WebSocket(`${this.#api}/v1/sessions:stream`, { headers, maxPayload: 0 });
    forward(server, gateway);
    forward(gateway, server);

    server.on('message', (data, isBinary) => {
      const frames = isBinary ? [] : [JSON.parse(`${data}`)].flat();
      this.hasSeenEnd ||= frames.some(({ type }) => type === 'end');
    });
  }
}

/**
 * @param {WebSocket} from
 * @param {WebSocket} to
 */
function forward(from, to) {
  from.on('message', (data, isBinary) => to.send(isBinary ? data : withTimes(`${data}`)));
  from.on('close', () => to.close());
  // The event `close` follows.
  from.on('error', () => {});
}

/** @param {string} text */
function withTimes(text) {
  return JSON.stringify(JSON.parse(text), (name, value) => TIMES.get(name) ?? value);
}
