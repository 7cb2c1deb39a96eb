/** Registries, clients and waits for the tests of `with-cluster`. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, readdir, rm } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Registry, Service } from 'switchboard-service';

/**
 * @import { AddressInfo, Socket } from 'node:net'
 * @import { TestContext } from 'node:test'
 * @import { Client, Message, RegisterOptions, RegistrySettings } from 'switchboard-service'
 */

// Bun replaces the package by its own, which has no parser.
const { Receiver } = await import(`${new URL('wrapper.mjs', import.meta.resolve('ws/package.json'))}`);

/** Longest lease or timeout that the cluster accepts. */
export const PATIENCE_MS = 60_000;

/** Deadline of each wait. */
const WAIT_MS = 30_000 * Number(process.env.SWITCHBOARD_TEST_SLOWNESS || 3);

/** Options of a test. */
export const LIMIT = { timeout: 3 * WAIT_MS };

export const apis = (process.env.SWITCHBOARD_APIS ?? '').split(',');

export const service = new Service({ apis, deadlineMs: PATIENCE_MS, attemptMs: PATIENCE_MS / 2 });
after(() => service.close());

/**
 * Waits until a check passes without an exception.
 * @template T
 * @param {() => T | Promise<T>} check
 * @returns {Promise<T>}
 */
export async function eventually(check) {
  for (const began = performance.now(); ; ) {
    const waitedMs = performance.now() - began;
    try {
      return await check();
    } catch (error) {
      if (waitedMs > WAIT_MS) throw error;
    }

    // A long wait checks rarely, to save CPU time.
    await sleep(Math.min(25 + waitedMs / 10, 200));
  }
}

/**
 * Repeats a push or call until it has an outcome, which a stalled machine can deny it.
 * @param {string} outcome
 * @param {() => Promise<{ outcome: string }>} send
 * @returns {Promise<any>}
 */
export function untilOutcome(outcome, send) {
  return eventually(async () => {
    const result = await send();
    assert.equal(result.outcome, outcome, JSON.stringify(result));
    return result;
  });
}

/**
 * Service that ends with the test.
 * @param {TestContext} t
 * @param {import('switchboard-service').ClusterSettings} settings
 */
export function openService(t, settings) {
  const own = new Service(settings);
  t.after(() => own.close());
  return own;
}

/**
 * Starts the program, and waits until it prints its addresses.
 * @param {TestContext} t
 * @param {string} flags
 */
export async function startProgram(t, flags) {
  const folder = await mkdtemp(join(tmpdir(), 'program-'));
  const env = { TMPDIR: folder };
  const child = spawn(`${process.env.SWITCHBOARD_PROGRAM}`, flags.split(' '), { env, stdio: ['ignore', 'pipe', 'ignore'] });
  const exited = once(child, 'exit');
  t.after(async () => {
    child.kill('SIGKILL');
    await exited;
    await rm(folder, { recursive: true, force: true });
  });

  let output = '';
  child.stdout.on('data', (bytes) => (output += bytes));
  const addresses = await eventually(() => JSON.parse(output.match(/^{.*/m)?.[0] ?? ''));
  return { child, exited, folder, addresses };
}

/**
 * Starts a cluster with keys. Its certificate is for `localhost` and `127.0.0.1`.
 * @param {TestContext} t
 */
export async function openSecureCluster(t) {
  const { folder, addresses } = await startProgram(t, 'dev --secure --ports=auto --directories=1 --gateways=1 --lease=60s');

  const state = (await readdir(folder)).find((name) => name.startsWith('switchboard-dev-'));
  const read = (/** @type {string} */ name) => readFile(`${folder}/${state}/credentials/${name}`, 'utf8');
  return { api: `https://${addresses.gateways[0].api}`, key: await read('key'), ca: await read('ca.pem') };
}

/**
 * Registry that ends with the test, and its log.
 * @param {TestContext} t
 * @param {Partial<RegistrySettings>} [settings]
 */
export function openRegistry(t, settings) {
  /** @type {string[]} */
  const log = [];
  const note = (/** @type {unknown} */ line) => void log.push(`${line}`);
  const registry = new Registry({ apis, leaseMs: PATIENCE_MS, onError: note, onRecovery: note, ...settings });
  t.after(() => registry.close());
  return { registry, log };
}

/**
 * Registers a client that records what it gets.
 * @param {Registry} registry
 * @param {string} user
 * @param {RegisterOptions & { client?: Partial<Client> }} [options]
 */
export function addClient(registry, user, { client, ...options } = {}) {
  /** @type {Message[]} */
  const messages = [];
  const state = { messages, missed: 0, data: () => messages.map(({ data }) => data) };
  const push = (/** @type {Message} */ message) => messages.push(message) > 0;
  const registration = registry.register(user, { push, close() {}, missed: () => state.missed++, ...client }, options);
  return Object.assign(state, { registration });
}

/**
 * Registers a client, and waits until the directory has it in these topics.
 * @param {Registry} registry
 * @param {string} user
 * @param {string[]} [topics]
 * @param {Parameters<typeof addClient>[2]} [options]
 */
export async function connectClient(registry, user, topics = [], options = {}) {
  const client = addClient(registry, user, options);
  await Promise.all(topics.map((topic) => registry.join(client.registration, topic)));
  assert.ok(await registry.registered(client.registration));
  for (const topic of topics) await eventually(async () => assert.ok((await service.topic(topic)).gateways.length));
  return client;
}

/**
 * TCP relay to a gateway. `frames` are those that registries have sent; a binary one has only
 * `bytes`. It names a longer heartbeat in each hello, so that a busy gateway counts as alive.
 * @param {TestContext} t
 * @param {string} [api]
 */
export async function openRelay(t, api = apis[0]) {
  /** @type {Set<Socket>} */
  const sockets = new Set();
  const { hostname, port } = new URL(api ?? '');
  const cut = () => sockets.forEach((socket) => socket.destroy());
  /** Leaves the bytes of the open connections in their buffers, until a call of the result. */
  const hold = () => {
    sockets.forEach((socket) => socket.cork());
    return () => sockets.forEach((socket) => socket.uncork());
  };
  const relay = { url: '', refuses: false, dropsAnswers: false, hangs: 0, cut, hold, frames: /** @type {any[]} */ ([]) };
  const server = createServer({ noDelay: true }, (near) => {
    if (relay.refuses) return void near.destroy();
    if (relay.hangs > 0) {
      relay.hangs--;
      return void near.on('error', () => {}).resume();
    }

    const far = connect({ host: hostname, port: Number(port), noDelay: true });
    for (const socket of [near, far]) {
      sockets.add(socket);
      socket.on('error', () => {}).on('close', () => (sockets.delete(socket), near.destroy(), far.destroy()));
    }
    const receiver = new Receiver({ isServer: true }).on('error', () => {});
    receiver.on('message', (/** @type {Buffer} */ data, /** @type {boolean} */ isBinary) =>
      relay.frames.push(...(isBinary ? [{ bytes: data }] : [JSON.parse(`${data}`)].flat())),
    );
    // Frames follow the response to the handshake. The receiver unmasks them in place.
    far.once('data', () => near.on('data', (data) => receiver.write(Buffer.from(data))));
    near.pipe(far);
    far.on('data', (data) => relay.dropsAnswers || near.write(withLongHeartbeat(data)));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => (server.close(), relay.cut()));
  relay.url = `http://127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}`;
  return relay;
}

/** @param {Buffer} data */
function withLongHeartbeat(data) {
  return Buffer.from(data.toString('latin1').replace('"heartbeat_ms":1000', '"heartbeat_ms":9999'), 'latin1');
}

/**
 * Size of a test: `long` with `SWITCHBOARD_TEST_LONG`, and otherwise `short`.
 * @param {number} short
 * @param {number} long
 */
export function effort(short, long) {
  return process.env.SWITCHBOARD_TEST_LONG ? long : short;
}

/** @param {number} count */
export function range(count) {
  return Array.from({ length: count }, (_, index) => index);
}
