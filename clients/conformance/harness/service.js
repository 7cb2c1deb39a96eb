/** Back end that uses the HTTP API of the cluster. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request } from 'node:http';
import { text } from 'node:stream/consumers';
import { PATIENCE_MS, becomes, eventually, show } from './time.js';

/**
 * @import { Client } from './client.js'
 * @import { Payload, Target } from './pushes.js'
 * @typedef {{ status: number, body: any }} Response the status is 0 without a response
 * @typedef {{ headers?: Record<string, string>, signal?: AbortSignal }} RequestOptions
 */

/** Statuses after which the same request may succeed. */
const TEMPORARY = [0, 429, 503, 504];

/** Outcomes of a push by its status, as the libraries name them. */
const OUTCOMES = new Map([
  [0, 'unknown'],
  [404, 'offline'],
  [429, 'unavailable'],
  [503, 'unavailable'],
  [504, 'unknown'],
]);

export class Service {
  #api;
  #key;
  #app;

  /**
   * @param {string} api
   * @param {string} key
   * @param {string} [app]
   */
  constructor(api, key, app) {
    this.#api = api;
    this.#key = key;
    this.#app = app;
    this.name = `the service at ${api}`;
  }

  /** @param {string} api */
  at(api) {
    return new Service(api, this.#key, this.#app);
  }

  /** @param {string | undefined} app */
  in(app) {
    return new Service(this.#api, this.#key, app);
  }

  get #headers() {
    return { Authorization: `Bearer ${this.#key}`, ...(this.#app && { 'Switchboard-App': this.#app }) };
  }

  /**
   * Opens a watch, and returns a list that grows by its events.
   * @param {string} query
   * @param {AbortSignal} signal ends the watch
   */
  async watch(query, signal) {
    const headers = { ...this.#headers, Accept: 'application/x-ndjson' };
    const outgoing = request(`${this.#api}/v1/watch?${query}`, { headers, signal });
    const [response] = await once(outgoing.on('error', () => {}).end(), 'response');
    if (response.statusCode !== 200) assert.fail(`the watch ${query} gets ${await text(response)}`);

    /** @type {{ type: string, topic?: string, user?: string }[]} */
    const events = [];
    let rest = '';
    response.on('error', () => {});
    response.setEncoding('utf8').on('data', (/** @type {string} */ chunk) => {
      const lines = `${rest}${chunk}`.split('\n');
      rest = lines.pop() ?? '';
      events.push(...lines.filter(Boolean).map((line) => JSON.parse(line)));
    });
    return events;
  }

  /**
   * Members of a topic that a member rule covers.
   * @param {string} topic
   * @returns {Promise<{ users: string[], complete: boolean, unknown: string[] }>}
   */
  async users(topic) {
    const { users, complete, unknown } = await this.get(`/v1/topics/${encodeURIComponent(topic)}/users`);
    return { users: users.sort(), complete, unknown };
  }

  /**
   * Waits until the list of a topic is complete, and has exactly these members.
   * @param {string} topic
   * @param {string[]} users
   */
  listsUsers(topic, users) {
    const expected = { users: [...users].sort(), complete: true, unknown: [] };
    return becomes(`the list of users of ${topic}`, () => this.users(topic), expected);
  }

  /**
   * Sends a request once.
   * @param {string} method
   * @param {string} path
   * @param {object | string} [body] a text is sent as it is
   * @param {RequestOptions} [options]
   * @returns {Promise<Response>}
   */
  async attempt(method, path, body, { headers, signal } = {}) {
    const outgoing = request(this.#api + path, { method, headers: { ...this.#headers, ...headers }, signal });
    const timer = setTimeout(() => outgoing.destroy(new Error(`no response in ${PATIENCE_MS} ms`)), PATIENCE_MS);
    const json = typeof body === 'object' ? JSON.stringify(body) : body;
    try {
      const [response] = await once(outgoing.on('error', () => {}).end(json), 'response');
      const content = await text(response);
      return { status: response.statusCode, body: content.startsWith('{') ? JSON.parse(content) : content };
    } catch (error) {
      return { status: 0, body: String(error) };
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Repeats a request through temporary errors, and returns the body of its response.
   * @param {string} method
   * @param {string} path
   * @param {object} [body]
   * @param {number} [repeatedStatus] error that a repetition gets if the first attempt took effect
   */
  async request(method, path, body, repeatedStatus) {
    /** @type {Response | undefined} */
    let latest;
    const response = await eventually(
      () => `${method} ${path} succeeds; it gets ${show(latest)}`,
      async () => !TEMPORARY.includes((latest = await this.attempt(method, path, body)).status) && latest,
    );
    assert(response.status < 300 || response.status === repeatedStatus, `${method} ${path} gets ${show(response)}`);
    return response.body;
  }

  /** @param {string} path */
  get(path) {
    return this.request('GET', path);
  }

  /**
   * Sends a push once, and returns its outcome.
   * @param {Target} target
   * @param {Payload & { event: string }} push
   */
  async push(target, { key, ...push }) {
    const [path, body] = [pushPath(target), { topics: target.topics, ...push }];
    const response = await this.attempt('POST', path, body, key ? { headers: { 'Idempotency-Key': key } } : {});
    const isStale = response.body.stale && ['delivered', undefined].includes(response.body.outcome);
    const outcome = isStale ? 'stale' : (OUTCOMES.get(response.status) ?? response.body.outcome);
    assert(outcome && response.body.error?.code !== 'not_found', `POST ${path} gets ${show(response)}`);
    return /** @type {string} */ (outcome);
  }

  /**
   * @param {string} user
   * @returns {Promise<{ id: string, gateway: string, epoch: number, device: string }[]>}
   */
  async connections(user) {
    return (await this.get(`/v1/users/${encodeURIComponent(user)}`)).connections;
  }

  /**
   * Waits until the directory has exactly these clients of a user.
   * @param {string} user
   * @param {Client[]} clients
   */
  lists(user, clients) {
    const devices = async () => (await this.connections(user)).map(({ device }) => device).sort();
    return becomes(`the list of devices of ${user}`, devices, clients.map(({ device }) => device).sort());
  }

  /**
   * All events of a user that a watch has shown so far.
   * @param {string} user
   * @returns {Promise<{ type: string, reason?: string }[]>}
   */
  async history(user) {
    return (await this.get(`/v1/users/${encodeURIComponent(user)}/history`)).events;
  }

  /**
   * Name of the gateway that carries the session of a client's worker.
   * @param {Pick<Client, 'name' | 'session'>} client
   * @returns {Promise<string>}
   */
  async carrier(client) {
    /** @type {{ epoch: number, carrier?: string }[]} */
    const sessions = (await this.get('/v1/gateways')).gateways;
    const session = sessions.find(({ epoch }) => `s-${epoch}` === client.session);
    assert(session, `the session ${client.session} of ${client.name} has ended`);
    assert(session.carrier, `the session ${client.session} of ${client.name} has no stream`);
    return session.carrier;
  }
}

/** @param {Target} target */
export function pushPath({ user, connection, topic, topics, session }) {
  if (user) return `/v1/users/${encodeURIComponent(user)}/push`;
  if (connection) return `/v1/connections/${connection}/push`;
  if (topic) return `/v1/topics/${encodeURIComponent(topic)}/push`;
  if (session) return `/v1/sessions/${session}/push`;
  return topics ? '/v1/topics:push' : '/v1/broadcast';
}
