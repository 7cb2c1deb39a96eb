/** Connections to the cluster: names, silent peers, and objects that the application drops. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomInt, randomUUID } from 'node:crypto';
import dns from 'node:dns';
import { once } from 'node:events';
import net, { connect, createServer } from 'node:net';
import { test } from 'node:test';
import { Registry, Service } from 'switchboard-service';
import { LIMIT, PATIENCE_MS, apis, connectClient, eventually } from './testbed.js';
import { openRegistry, openSecureCluster, openService, range, service, untilOutcome } from './testbed.js';

/**
 * @import { AddressInfo, Socket } from 'node:net'
 * @import { TestContext } from 'node:test'
 */

const NAME = 'gateways.localhost';

/** Times of a service that soon gives up a silent address, and tries for long. */
const HASTY = { attemptMs: 1000, deadlineMs: PATIENCE_MS };

/** Program that listens with a backlog of 1, and accepts nothing until its input ends. */
const FROZEN_LISTENER = `
  net.createServer().listen({ host: process.argv[1], port: process.argv[2], backlog: 1 }, () => {
    fs.writeSync(1, 'listening');
    fs.readFileSync(0);
    process.exit();
  });`;

/** Listener at one address of the name. It leads to a gateway, unless it has another `serve`. */
class Host {
  api = `${apis[0]}`;
  /** @type {Set<Socket>} */
  sockets = new Set();
  /** All bytes from the library. */
  requests = '';
  /** All bytes from the gateway. */
  responses = '';

  server = createServer((socket) => {
    this.sockets.add(socket);
    socket.on('error', () => {}).on('close', () => this.sockets.delete(socket));
    socket.on('data', (bytes) => (this.requests += bytes));
    this.serve(socket);
  });

  /** @param {string} address */
  constructor(address) {
    this.address = address;
  }

  /** @param {Socket} near */
  serve(near) {
    const { hostname, port } = new URL(this.api);
    const far = connect(Number(port), hostname).on('error', () => near.destroy());
    far.on('data', (bytes) => (this.responses += bytes));
    near.on('close', () => far.destroy());
    near.pipe(far).pipe(near);
  }

  /** Breaks the open connections, and answers no new one. */
  silence() {
    this.serve = () => {};
    for (const socket of this.sockets) socket.destroy();
  }

  /**
   * Puts a listener with a full backlog in its place.
   * @param {TestContext} t
   */
  async dropSyns(t) {
    const { port } = /** @type {AddressInfo} */ (this.server.address());
    await once(this.server.close(), 'close');

    const listener = spawn('node', ['-e', FROZEN_LISTENER, this.address, `${port}`]);
    t.after(() => listener.kill());
    await once(listener.stdout, 'data');

    // Linux queues one connection more than the backlog.
    const fillers = range(2).map(() => connect(port, this.address).on('error', () => {}));
    t.after(() => fillers.forEach((filler) => filler.destroy()));
    await Promise.all(fillers.map((filler) => once(filler, 'connect')));
  }

  close() {
    this.server.close();
    this.silence();
  }
}

/**
 * Gives the name, and `localhost`, some addresses until the end of the test.
 * @param {TestContext} t
 * @param {number} count
 */
async function openName(t, count) {
  const network = `127.${randomInt(251, 255)}.${randomInt(256)}`;
  const hosts = range(count).map((index) => new Host(`${network}.${index + 1}`));
  let port = 0;
  for (const host of hosts) {
    await once(host.server.listen(port, host.address), 'listening');
    port = /** @type {AddressInfo} */ (host.server.address()).port;
    t.after(() => host.close());
  }

  const { lookup } = dns;
  /** @type {(name: string, options: dns.LookupOptions, done: (...result: any[]) => void) => void} */
  const resolve = (name, options, done) => {
    if (name !== NAME && name !== 'localhost') lookup(name, options, done);
    else setImmediate(done, null, hosts.map(({ address }) => ({ address, family: 4 })));
  };
  Object.assign(dns, { lookup: resolve });
  t.after(() => Object.assign(dns, { lookup }));

  return { url: `http://${NAME}:${port}`, hosts, first: /** @type {Host} */ (hosts[0]) };
}

/**
 * Makes each host silent at its first connection, until only one is left.
 * @param {Host[]} hosts
 */
function silenceAllButLast(hosts) {
  let working = hosts.length;
  for (const host of hosts) {
    host.server.prependOnceListener('connection', () => {
      working--;
      if (working > 0) host.silence();
    });
  }
}

/**
 * Sets whether Node itself leaves an address without a connection after 250 ms.
 * @param {TestContext} t
 * @param {boolean} isOn
 */
function setAutoSelection(t, isOn) {
  const wasOn = net.getDefaultAutoSelectFamily();
  net.setDefaultAutoSelectFamily(isOn);
  t.after(() => net.setDefaultAutoSelectFamily(wasOn));
}

function collectGarbage() {
  const { Bun, gc } = /** @type {any} */ (globalThis);
  if (Bun) Bun.gc(true);
  else gc();
}

test('services and registries begin at any address of a name', LIMIT, async (t) => {
  const { url, hosts } = await openName(t, 2);

  await eventually(async () => {
    const { registry } = openRegistry(t, { apis: url });
    await registry.ready();
    await registry.close();
    await openService(t, { apis: url }).user('nobody');

    for (const { requests } of hosts) assert.ok(requests.includes('/v1/users/') && requests.includes(':stream'));
  });
  for (const { requests, address } of hosts) assert.ok(requests.includes(NAME) && !requests.includes(`: ${address}`));
});

test('concurrent requests and a watch get past silent addresses', LIMIT, async (t) => {
  const user = randomUUID();
  const { registration } = await connectClient(openRegistry(t).registry, user);
  const { url, hosts } = await openName(t, 3);
  silenceAllButLast(hosts);
  const own = openService(t, { apis: url, ...HASTY });
  const watch = await own.watch({ user, after: Number(registration.since) - 1 });

  const [event, ...states] = await Promise.all([watch[Symbol.asyncIterator]().next(), own.user(user), own.user(user)]);

  assert.equal(event.done, false);
  assert.ok(states.every(({ online }) => online));
});

test('the stream of a service leaves an address that has fallen silent', LIMIT, async (t) => {
  const { url, hosts } = await openName(t, 2);
  const own = openService(t, { apis: url, ...HASTY });
  /** @param {Host[]} candidates */
  const findCarrier = (candidates) =>
    eventually(async () => {
      await own.user('nobody');
      const host = candidates.find(({ responses }) => responses.includes('"type":"response"'));
      return host ?? assert.fail('no stream has carried a lookup');
    });

  const carrier = await findCarrier(hosts);
  carrier.serve = () => {};
  for (const socket of carrier.sockets) socket.unpipe();

  await findCarrier(hosts.filter((host) => host !== carrier));
});

test('a call that one address refuses goes to all others', LIMIT, async (t) => {
  const { url, hosts } = await openName(t, 3);
  const body = JSON.stringify({ reason: 'unreachable', error: { code: 'unavailable', message: '', applied: 'no' } });
  const refusal = `HTTP/1.1 503 Unavailable\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
  for (const host of hosts) {
    host.serve = (socket) => socket.on('data', (bytes) => bytes.includes('}') && socket.write(refusal));
  }

  const own = openService(t, { apis: url, attemptMs: PATIENCE_MS, deadlineMs: PATIENCE_MS });
  setAutoSelection(t, false);

  assert.equal((await own.call('nobody', 'ping')).outcome, 'not_sent');
  assert.deepEqual(hosts.map(({ requests }) => requests.match(/POST/g)?.length), [1, 1, 1]);
});

test('a call without a response goes to no second address', LIMIT, async (t) => {
  const { url, hosts } = await openName(t, 2);
  for (const host of hosts) host.serve = (socket) => socket.once('data', () => socket.destroy());
  const own = openService(t, { apis: url, attemptMs: PATIENCE_MS, deadlineMs: PATIENCE_MS });

  assert.equal((await own.call('nobody', 'ping')).outcome, 'unknown');
  assert.equal(hosts.filter(({ requests }) => requests).length, 1);
});

for (const isOn of [true, false]) {
  test(`requests, calls and streams pass an address that drops SYNs; autoSelectFamily ${isOn}`, LIMIT, async (t) => {
    const { url, first } = await openName(t, 2);
    await first.dropSyns(t);
    setAutoSelection(t, isOn);

    // Everybody begins at the first address.
    const { random } = Math;
    Math.random = () => 0;
    t.after(() => (Math.random = random));

    const [state, result, isReady] = await Promise.all([
      openService(t, { apis: url, ...HASTY }).user('nobody'),
      openService(t, { apis: url, ...HASTY }).call('nobody', 'ping'),
      openRegistry(t, { apis: url }).registry.ready(),
    ]);

    assert.deepEqual([state.online, 'reason' in result && result.reason, isReady], [false, 'offline', true]);
  });
}

test('each address is verified by the name in the URL', LIMIT, async (t) => {
  const { api, ...credentials } = await openSecureCluster(t);
  const { url, hosts } = await openName(t, 2);
  for (const host of hosts) host.api = api;
  silenceAllButLast(hosts);
  const wrong = { ...credentials, apis: url.replace('http:', 'https:') };
  const right = { ...credentials, apis: wrong.apis.replace(NAME, 'localhost') };

  assert.equal((await openService(t, { ...right, ...HASTY }).user('nobody')).online, false);
  const { registry } = openRegistry(t, right);
  assert.ok(await registry.ready());
  await registry.close();

  const misled = openRegistry(t, wrong).registry;
  misled.start();
  await eventually(() => assert.match(`${misled.status().error}`, /altname/i));

  hosts.splice(hosts.findIndex(({ responses }) => !responses), 1);
  const own = openService(t, { ...wrong, deadlineMs: 1000 });
  await eventually(() => assert.rejects(own.user('nobody'), /altname/i));
});

test('a registry that closes between two streams ends its session', LIMIT, async (t) => {
  const { url, first } = await openName(t, 1);
  const { registry } = openRegistry(t, { apis: url });
  await registry.ready();

  const { serve } = first;
  first.silence();
  await eventually(() => assert.equal(registry.status().carrier, undefined));
  first.serve = serve;
  await registry.close();

  await eventually(() => assert.ok(first.requests.includes(`DELETE /v1/sessions/${registry.session}`)));
});

test('a session stream gets past silent addresses, and finds a new one', LIMIT, async (t) => {
  const { url, hosts } = await openName(t, 3);
  const later = hosts.splice(2);
  const { registry } = openRegistry(t, { apis: url });
  await registry.ready();

  for (const host of hosts) host.silence();
  hosts.push(...later);

  await connectClient(registry, randomUUID());
});

test('an idle stream stays', LIMIT, async (t) => {
  const { url, first } = await openName(t, 1);
  const { registry } = openRegistry(t, { apis: url.replace(NAME, first.address) });
  await registry.ready();

  // The gateway sends a heartbeat each second, and a registry bears 2.5 s of silence.
  const ofLatestStream = () => first.responses.slice(first.responses.lastIndexOf('"hello"'));
  await eventually(() => assert.ok(ofLatestStream().split('"heartbeat"').length > 4));
});

test('a deadline ends a response that never does', LIMIT, async (t) => {
  const { url, first } = await openName(t, 1);
  first.serve = (socket) => {
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n');
    const timer = setInterval(() => socket.write(' '), 20);
    socket.on('close', () => clearInterval(timer));
  };
  const own = openService(t, { apis: url, deadlineMs: 300 });
  await assert.rejects(own.user('nobody'), { code: 'unavailable' });

  Object.assign(dns, { lookup() {} });
  await assert.rejects(own.user('nobody'), { code: 'unavailable' });
});

test('dropped services, watches and registries close their sockets', LIMIT, async (t) => {
  const { url, first } = await openName(t, 1);
  const user = randomUUID();
  const settings = { apis: url, leaseMs: PATIENCE_MS, onError() {}, onRecovery() {} };
  // The application drops this registry, too, but its socket still wants pushes.
  const serving = new WeakRef(new Registry({ ...settings, apis }));
  const receiver = await connectClient(/** @type {Registry} */ (serving.deref()), user);
  t.after(() => service.disconnect(user));

  const useAndDrop = async () => {
    const watch = await new Service({ apis: url, ...HASTY }).watch({ user, after: Number(receiver.registration.since) - 1 });
    await watch[Symbol.asyncIterator]().next();
    await new Registry(settings).pushToUser(user, { data: 1 });
  };
  await useAndDrop();

  await eventually(() => {
    collectGarbage();
    assert.ok(!serving.deref());
    assert.equal(first.sockets.size, 0);
  });
  await untilOutcome('delivered', () => service.pushToUser(user, { data: 2 }));
});

test('a closed or unused registry is collected, although its callback refers to it', LIMIT, async () => {
  const drop = async (/** @type {boolean} */ isUsed) => {
    /** @type {Registry} */
    const registry = new Registry({ apis, onError: () => registry.status() });
    if (isUsed) {
      registry.start();
      await registry.close();
    }
    return new WeakRef(registry);
  };
  const references = [await drop(true), await drop(false)];

  await eventually(() => {
    collectGarbage();
    assert.ok(references.every((reference) => !reference.deref()));
  });
});
