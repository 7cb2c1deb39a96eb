/** Proxy with which a server keeps its session and its stream through a stall of the machine. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { WebSocket, WebSocketServer } from 'ws';

/**
 * @import { IncomingHttpHeaders } from 'node:http'
 * @import { AddressInfo } from 'node:net'
 * @typedef {{ type: string, [field: string]: any }} Frame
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
  /** @type {(frame: Frame) => boolean} */
  #isHeld = () => false;
  /** @type {{ frame: Frame, to: WebSocket }[]} */
  #held = [];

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

  get held() {
    return this.#held.map(({ frame }) => frame);
  }

  /**
   * Keeps these text frames of both directions until `release`.
   * @param {(frame: Frame) => boolean} isHeld
   */
  hold(isHeld) {
    this.#isHeld = isHeld;
  }

  release() {
    this.#isHeld = () => false;
    for (const { frame, to } of this.#held.splice(0)) to.send(JSON.stringify(frame));
  }

  /** Closes the stream, and loses the frames that are held. */
  breakStream() {
    this.#held = [];
    this.release();
    for (const socket of this.#streams.clients) socket.terminate();
  }

  /**
   * @param {WebSocket} server which sends nothing before the gateway's `hello`
   * @param {IncomingHttpHeaders} received
   */
  #carry(server, received) {
    const headers = Object.fromEntries(Object.entries(received).filter(([name]) => KEY_HEADERS.includes(name)));
    const gateway = new WebSocket(`${this.#api}/v1/sessions:stream`, { headers, maxPayload: 0 });
    this.#forward(server, gateway);
    this.#forward(gateway, server);

    server.on('message', (data, isBinary) => {
      const frames = isBinary ? [] : [JSON.parse(`${data}`)].flat();
      this.hasSeenEnd ||= frames.some(({ type }) => type === 'end');
    });
  }

  /**
   * @param {WebSocket} from
   * @param {WebSocket} to
   */
  #forward(from, to) {
    from.on('message', (data, isBinary) => {
      if (isBinary) return to.send(data);
      for (const frame of [JSON.parse(`${data}`, withTimes)].flat()) {
        if (this.#isHeld(frame)) this.#held.push({ frame, to });
        else to.send(JSON.stringify(frame));
      }
    });
    from.on('close', () => to.close());
    // The event `close` follows.
    from.on('error', () => {});
  }
}

/**
 * @param {string} name
 * @param {unknown} value
 */
function withTimes(name, value) {
  return TIMES.get(name) ?? value;
}
