/** WebSocket client of a server under test. It keeps every frame that it gets. */
import assert from 'node:assert/strict';
import { WebSocket } from 'ws';
import { PATIENCE_MS, eventually, overdue, show } from './time.js';

/**
 * @import { Payload, Target } from './pushes.js'
 * @import { Service } from './service.js'
 * @typedef {{ type: string, at: number, [field: string]: any }} Frame `at`: time of arrival
 * @typedef {{ user: string, device: string, policy?: string, max?: number }} Identity
 */

export class Client {
  /** @type {Frame[]} */
  frames = [];
  /** @type {{ code: number, reason: string } | undefined} */
  closure;
  /** Process ID of the worker. It is known after `registered`, like the next three fields. */
  pid = 0;
  session = '';
  connection = '';
  /** Name of the worker in the cluster. */
  gateway = '';
  #socket;
  #service;
  #commands = 0;
  /** Frames by type and ID, because a case may wait for thousands. @type {Map<string, Frame>} */
  #index = new Map();
  /** Checks of the open waits. @type {Set<() => void>} */
  #waits = new Set();

  /**
   * @param {string} address
   * @param {Identity} identity
   * @param {Service} service in the app of the server
   */
  constructor(address, identity, service) {
    this.user = identity.user;
    this.device = identity.device;
    this.name = `the client ${identity.user.slice(0, 60)} (${identity.device})`;
    this.#service = service;
    const query = Object.entries(identity).map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
    this.#socket = new WebSocket(`ws://${address}/?${query.join('&')}`, { perMessageDeflate: false });
    this.#socket.on('message', (data, isBinary) => this.#receive(decode(/** @type {Buffer} */ (data), isBinary)));
    this.#socket.on('open', () => this.#receive({ type: 'open' }));
    this.#socket.on('pong', (data) => this.#receive({ type: 'pong', re: Number(data) }));
    this.#socket.on('error', (error) => this.#end(1006, error.message));
    this.#socket.on('close', (code, reason) => this.#end(code, String(reason)));
  }

  /** @param {string} type */
  all(type) {
    return this.frames.filter((frame) => frame.type === type);
  }

  /**
   * First frame of a type, with this `re` or `event` if the type has one.
   * @param {string} type
   * @param {string | number} [id]
   */
  find(type, id = '') {
    return this.#index.get(`${type} ${id}`);
  }

  /** @param {number} time */
  hasMissedSince(time) {
    return this.frames.findLast((frame) => frame.type === 'missed' && frame.at >= time) !== undefined;
  }

  /**
   * Waits until `look` returns a truthy value. Fails at once if the socket closes first.
   * @template T
   * @param {string} what the event, as a verb and its object
   * @param {() => T} look
   * @returns {Promise<Exclude<NonNullable<T>, false>>}
   */
  until(what, look) {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.#waits.delete(check);
        reject(overdue(`${this.name} ${what}. Its latest frames: ${show(this.frames.slice(-3))}`));
      }, PATIENCE_MS);
      const check = () => {
        const found = look();
        if (!found && !this.closure) return;
        clearTimeout(timer);
        this.#waits.delete(check);
        if (found) resolve(/** @type {Exclude<NonNullable<T>, false>} */ (found));
        else reject(new Error(`${this.name} is closed with ${show(this.closure)} before it ${what}`));
      };
      this.#waits.add(check);
      check();
    });
  }

  opened() {
    return this.until('is open', () => this.find('open'));
  }

  welcome() {
    return this.until('gets welcome', () => this.find('welcome'));
  }

  closed() {
    return this.until('is closed', () => this.closure);
  }

  /** Waits for the welcome, and for the registration, which a stalled cluster makes after it. */
  async registered() {
    const welcome = await this.welcome();
    const { id, gateway, epoch } = await eventually(`the directory has ${this.name}`, async () => {
      assert(!this.closure, `${this.name} is closed with ${show(this.closure)} after its welcome`);
      return (await this.#service.connections(this.user)).find(({ device }) => device === this.device);
    });
    Object.assign(this, { pid: welcome.pid, session: `s-${epoch}`, connection: id, gateway });
    return this;
  }

  /**
   * Sends a frame, unless the socket is closed.
   * @param {object} frame
   */
  send(frame) {
    if (this.#socket.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify(frame));
  }

  /**
   * Sends a command at once, and returns its `done`.
   * @param {string} verb
   * @param {object} [fields]
   */
  command(verb, fields) {
    const id = ++this.#commands;
    this.send({ do: verb, id, ...fields });
    return this.until(`gets done for its command ${id}, a ${verb}`, () => this.find('done', id));
  }

  /**
   * Sends a command that the library must accept.
   * @param {string} verb
   * @param {object} [fields]
   */
  async succeed(verb, fields) {
    const done = await this.command(verb, fields);
    if (done.error) assert.fail(`${verb} ${show(fields)} of ${this.name} fails: ${show(done.error)}`);
    return done;
  }

  /**
   * Joins a topic, and waits for the directory, which a stalled cluster changes after the `done`.
   * @param {string} topic
   */
  async join(topic) {
    await this.succeed('join', { topic });
    await eventually(`the directory has ${topic} at ${this.gateway}`, async () =>
      (await this.#service.get(`/v1/topics/${encodeURIComponent(topic)}`)).gateways.includes(this.gateway),
    );
  }

  /**
   * Lets the worker send a push, and returns its outcome.
   * @param {Target} target
   * @param {Payload & { event: string }} push
   * @returns {Promise<string>}
   */
  async push(target, push) {
    return (await this.succeed('push', { ...target, ...push })).outcome;
  }

  /** Waits for the frames that the server has written so far. */
  async flush() {
    if (this.#socket.readyState !== WebSocket.OPEN) return;
    const id = ++this.#commands;
    this.#socket.ping(String(id));
    await this.until('gets a pong', () => this.find('pong', id) ?? this.closure);
  }

  /** Takes no more data, as a phone in a tunnel does. */
  stopReading() {
    this.#socket.pause();
  }

  /** Closes the socket without a close frame, as a lost network does. */
  drop() {
    this.#socket.terminate();
  }

  /** @param {{ type: string, [field: string]: any }} fields */
  #receive(fields) {
    const frame = { ...fields, at: performance.now() };
    const key = `${fields.type} ${fields.re ?? fields.event ?? ''}`;
    this.frames.push(frame);
    if (!this.#index.has(key)) this.#index.set(key, frame);
    for (const check of this.#waits) check();
  }

  /**
   * @param {number} code
   * @param {string} reason
   */
  #end(code, reason) {
    this.closure ??= { code, reason };
    for (const check of this.#waits) check();
  }
}

/**
 * @param {Buffer} data
 * @param {boolean} isBinary
 */
function decode(data, isBinary) {
  if (isBinary) return { type: 'binary', data_b64: data.toString('base64') };
  try {
    return { ...JSON.parse(String(data)) };
  } catch {
    return { type: 'malformed', text: String(data) };
  }
}
