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
   * Connects, by default as a new user, and waits for the welcome. The socket ends with the trial.
   * @param {Trial} trial
   * @param {{ sub?: string, [claim: string]: unknown }} [claims]
   */
  static async connect(trial, claims, gateway = 'gw-1') {
    const user = claims?.sub ?? trial.name('user');
    const socket = new WebSocket(`${trial.cluster.clientUrl({ ...claims, sub: user }, gateway)}&calls=true`);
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
    /** Reply to every call, and to every push that asks for one, as JSON. */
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

  /** @param {{ type: string, id?: string, seq?: number, ack?: boolean }} frame */
  #receive({ type, id, seq, ack }) {
    if (type === 'ping') this.#socket.send('{"type":"pong"}');
    if (type === 'call') this.#socket.send(withData({ type: 'answer', re: id }, this.reply));
    if (type === 'push' && ack) this.#socket.send(withData({ type: 'ack', seq }, this.reply));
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
