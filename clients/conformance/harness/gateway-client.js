/** Client of a gateway of the cluster. Its payloads are JSON texts, which no parser has changed. */
import { on } from 'node:events';
import { WebSocket } from 'ws';
import { PATIENCE_MS } from './time.js';

/** @import { Trial } from './trial.js' */

export class GatewayClient {
  /** ID in the directory. */
  connection = '';
  #socket;

  /**
   * Connects a new user, and waits for its welcome. The socket closes with the trial.
   * @param {Trial} trial
   * @param {object} [claims]
   */
  static async connect(trial, claims) {
    const user = trial.name('user');
    const socket = new WebSocket(`${trial.cluster.clientUrl({ sub: user, ...claims })}&calls=true`);
    trial.signal.addEventListener('abort', () => socket.terminate());

    const client = new GatewayClient(user, socket);
    const frames = on(socket, 'message', { signal: AbortSignal.timeout(PATIENCE_MS) });
    client.connection = JSON.parse((await frames.next()).value[0]).connection;
    await frames.return?.();
    return client;
  }

  /**
   * @param {string} user
   * @param {WebSocket} socket
   */
  constructor(user, socket) {
    this.user = user;
    /** Reply to every call, as JSON. */
    this.reply = 'null';
    this.#socket = socket;
    socket.on('error', () => {}).on('message', (text) => this.#receive(JSON.parse(String(text))));
  }

  /**
   * @param {string} topic
   * @param {string} event
   * @param {string} data JSON
   * @param {{ volatile?: boolean }} [options]
   */
  publish(topic, event, data, options) {
    this.#socket.send(withData({ type: 'publish', topic, event, ...options }, data));
  }

  /** @param {{ type: string, id?: string }} frame */
  #receive({ type, id }) {
    if (type === 'ping') this.#socket.send('{"type":"pong"}');
    if (type === 'call') this.#socket.send(withData({ type: 'answer', re: id }, this.reply));
  }
}

/**
 * JSON of an object with these fields and this text as its `data`.
 * @param {object} fields at least one
 * @param {string} data
 */
export function withData(fields, data) {
  return `${JSON.stringify(fields).slice(0, -1)},"data":${data}}`;
}
