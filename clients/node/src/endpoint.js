/**
 * One request to one process. It uses `node:http`, because `fetch` resolves the user `..` in a
 * path, takes no certificate authority, and hides whether a failed request was sent.
 */
import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import { urlToHttpOptions } from 'node:url';
import { Addresses } from './addresses.js';
import { SwitchboardError, errorBody, errorOf } from './errors.js';
import { exposureMessage, isPublic } from './public-addresses.js';

/** Lifetime of an idle connection. Reusing one that the peer has dropped loses a response. */
const IDLE_MS = 5000;

/** Maximum silence of a stream, which has a line at least every 10 s. */
const SILENCE_MS = 20_000;

/**
 * @typedef {object} Request
 * @property {string} path with its query
 * @property {string} [method]
 * @property {Buffer} [body]
 * @property {Record<string, string>} [headers]
 * @property {boolean} [changes] whether the request can have an effect
 * @property {boolean} [streams] whether the result is the open response instead of its JSON
 * @property {number} [connectMs] time for getting a connection, if less than that of the request
 * @property {AbortSignal} [signal]
 */

/** HTTP API at one URL, with a pool of connections. */
export class Endpoint {
  #url;
  #origin;
  #prefix;
  #protocol;
  #agent;

  /**
   * @param {string} address
   * @param {string | Buffer | undefined} ca
   * @param {boolean} hasKey
   */
  constructor(address, ca, hasKey) {
    // The error of `URL` would show a password.
    if (!/^https?:\/\//i.test(address) || !URL.canParse(address)) {
      throw new TypeError('apis: each is a URL that begins with http:// or https://');
    }

    this.#url = new URL(address);
    // With a URL, `https` of Node 18 ignores the option `path`.
    const { protocol, hostname, port, auth } = urlToHttpOptions(this.#url);
    this.#origin = { protocol, hostname, port, auth };

    this.host = hostname ?? '';
    this.ca = ca;
    /** Whether requests have credentials, and no TLS. */
    this.isPrivateOnly = protocol === 'http:' && (hasKey || Boolean(auth));
    // Node calls no `lookup` for an address.
    if (this.isPrivateOnly && isPublic(this.host)) throw new TypeError(`apis: ${exposureMessage(this.host)}`);
    this.addresses = new Addresses(this.isPrivateOnly);

    this.#prefix = this.#url.pathname.replace(/\/$/, '');
    this.#protocol = this.#url.protocol === 'https:' ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, timeout: IDLE_MS, ca });
    separatePools(this.#agent);
    /** Address without credentials, for messages. */
    this.name = this.#url.origin;
  }

  /**
   * Sends a request, and returns the result of a successful response.
   * @param {Request} request
   * @param {number} withinMs
   * @returns {Promise<any>}
   */
  async send({ path, method, body, headers, changes = false, streams, connectMs, signal }, withinMs) {
    signal?.throwIfAborted();

    const { lookup, pool, turn } = this.addresses;
    const options = { ...this.#origin, method, headers, agent: this.#agent, lookup, pool, path: this.#prefix + path };
    const request = this.#protocol.request(options);
    const wasConnected = trackConnection(request, (address) => this.addresses.prefer(address, turn));

    let lateness = '';
    /** @type {(error: Error) => void} */
    let fail = () => {};
    const abort = () => {
      request.destroy();
      // Not every runtime reports the end of a request that has no response yet.
      fail(new Error('aborted'));
    };
    const giveUp = (/** @type {string} */ what, /** @type {number} */ ms) => {
      lateness = `no ${what} within ${Math.round(ms)} ms`;
      abort();
    };
    const timer = setTimeout(giveUp, withinMs, 'response', withinMs);
    const checkConnection = (/** @type {number} */ ms) => {
      if (!wasConnected()) giveUp('connection', ms);
    };
    const connectTimer = connectMs ? setTimeout(checkConnection, connectMs, connectMs) : undefined;
    signal?.addEventListener('abort', abort);

    try {
      /** @type {http.IncomingMessage} */
      const response = await new Promise((resolve, reject) => {
        fail = reject;
        request.on('response', resolve).on('error', reject).end(body);
      });

      if (!streams || response.statusCode !== 200) return await read(response, changes);
      request.setTimeout(SILENCE_MS, abort);
      return response;
    } catch (error) {
      signal?.throwIfAborted();
      if (error instanceof SwitchboardError) throw error;
      throw new SwitchboardError(changes && wasConnected() ? 'unknown' : 'unavailable', lateness || describe(error));
    } finally {
      clearTimeout(timer);
      clearTimeout(connectTimer);
      signal?.removeEventListener('abort', abort);
    }
  }

  /**
   * URL of a route, with the credentials of the address.
   * @param {string} path
   */
  urlOf(path) {
    return Object.assign(new URL(this.#url), { pathname: this.#prefix + path, search: '', hash: '' });
  }

  close() {
    this.#agent.destroy();
  }
}

/**
 * Makes an agent reuse a connection only for requests with the same option `pool`.
 * @param {any} agent
 */
function separatePools(agent) {
  const nameOf = agent.getName.bind(agent);
  agent.getName = (/** @type {{ pool?: string }} */ options = {}) => `${nameOf(options)}:${options.pool}`;
}

/**
 * Returns a test whether the request had a connection, and so may have reached the process.
 * @param {http.ClientRequest} request
 * @param {(address: string | undefined) => void} onConnect runs for a new connection
 */
function trackConnection(request, onConnect) {
  let isConnected = false;
  request.once('socket', (socket) => {
    if (socket.connecting) {
      socket.once('connect', () => onConnect(socket.remoteAddress));
      socket.once('encrypted' in socket ? 'secureConnect' : 'connect', () => (isConnected = true));
    } else if (socket.writable && !socket.readableEnded) {
      isConnected = true;
    } else {
      // The agent also hands out an idle connection whose end it has just read.
      request.destroy(new Error('the idle connection was closed'));
    }
  });
  return () => isConnected;
}

/**
 * @param {http.IncomingMessage} response
 * @param {boolean} changes
 */
async function read(response, changes) {
  const { statusCode: status = 0, headers } = response;
  const body = await text(response);
  if (status === 204) return {};
  if (status >= 200 && status < 300) return JSON.parse(body);

  const retryAfterMs = Number(headers['retry-after']) * 1000 || undefined;
  throw errorOf(errorBody(status, body), changes, { status, retryAfterMs });
}

/**
 * Text of an error. That of a name with several addresses has only a code.
 * @param {unknown} error
 */
export function describe(error) {
  const { message, code } = /** @type {NodeJS.ErrnoException} */ (error);
  return message || String(code);
}
