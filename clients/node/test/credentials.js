/** Secrets, tokens, and the ways of a key. No test here connects to a public address. */
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import dns from 'node:dns';
import { once } from 'node:events';
import { createServer } from 'node:http';
import net from 'node:net';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { Service, TokenSigner, WebhookVerifier } from 'switchboard-service';
import { LIMIT, addClient, eventually, openRegistry } from './testbed.js';

/** @import { TestContext } from 'node:test' */

const [FIRST, SECOND] = ['first-'.repeat(6), 'second-'.repeat(6)];
const KEY = 'swk_hush';
const DAY_MS = 86_400_000;
const REMEDY = /public address .* use https:/;

const PUBLIC = `1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 169.253.0.1 172.15.255.255
  172.32.0.0 192.0.1.0 192.169.0.0 198.17.255.255 198.20.0.0 223.255.255.255 [2000::1]
  [3fff::1] [::ffff:203.0.113.7] [64:ff9b::cb00:7107]`.split(/\s+/);
const PRIVATE = `0.0.0.0 10.255.255.255 100.64.0.0 100.127.255.255 127.0.0.1 169.254.0.1 172.16.0.0
  172.31.255.255 192.0.0.255 192.168.0.1 198.18.0.0 198.19.255.255 224.0.0.0 255.255.255.255
  [::1] [fd00::1] [fe80::1] [4000::1] [::ffff:10.0.0.1] [64:ff9b::a00:1]`.split(/\s+/);

/** @param {string} token */
function claimsOf(token) {
  return JSON.parse(`${Buffer.from(token.split('.')[1] ?? '', 'base64url')}`);
}

/**
 * Gives every name these addresses, and replaces the dialer by one that only lists them.
 * @param {TestContext} t
 * @param {string[]} addresses
 */
function stubNetwork(t, addresses) {
  /** @type {Set<string>} */
  const dialed = new Set();
  const found = addresses.map((address) => ({ address, family: net.isIP(address) }));
  t.mock.method(dns, 'lookup', (/** @type {any[]} */ ...args) => setImmediate(args.at(-1), null, found));

  /** @type {(this: net.Socket, args: any) => net.Socket} */
  const connect = function (args) {
    const [{ host, lookup }] = [args].flat();
    Object.assign(this, { connecting: true });
    lookup(host, { all: true }, (/** @type {Error | null} */ error, /** @type {typeof found} */ allowed) => {
      for (const { address } of allowed) dialed.add(address);
      this.destroy(error ?? new Error('the stub dials nothing'));
    });
    return this;
  };
  t.mock.method(net.Socket.prototype, 'connect', connect);
  return dialed;
}

/**
 * Server that gives each request this status, and redirects it to `/elsewhere`.
 * @param {TestContext} t
 * @param {number} status
 */
async function openStub(t, status) {
  /** @type {import('node:http').IncomingMessage[]} */
  const requests = [];
  const server = createServer((request, response) => {
    requests.push(request);
    response.writeHead(status, { Location: '/elsewhere' }).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { requests, url: `http://127.0.0.1:${/** @type {net.AddressInfo} */ (server.address()).port}` };
}

test('the first secret of a file signs, and any other value is the secret itself', () => {
  const binary = Buffer.from(`\xff\n${FIRST}`, 'latin1');
  /** @type {[string | Buffer, string | Buffer][]} */
  const cases = [
    [`\ufeff#${SECOND}\r\n\r\n  ${FIRST}  # since May\r\n${SECOND}\r\n`, FIRST],
    [Buffer.from(`${FIRST}#7\n`), `${FIRST}#7`],
    [`a phrase ${FIRST}\n`, `a phrase ${FIRST}`],
    [` #${FIRST}`, ` #${FIRST}`],
    [binary, binary],
  ];

  for (const [secret, expected] of cases) {
    const [header, claims, signature] = new TokenSigner({ secret }).connection('alice').split('.');
    assert.equal(signature, createHmac('sha256', expected).update(`${header}.${claims}`).digest('base64url'));
  }
});

test('an unfit line is an error with its number, and without its text', () => {
  const starts = [';', '//', '-----', '{{', '${', '<%', 'a\0', 'two '].map((start) => start + SECOND);
  for (const line of [...starts, `"${SECOND}"`, `'${SECOND}'`, `${SECOND}:`, '='.repeat(40), 'second-']) {
    const secret = `# tokens\n${FIRST}\n${line}\n`;
    assert.throws(() => new TokenSigner({ secret }), /^TypeError: secret: line 3 (?!.*second-)/, line);
  }
  assert.throws(() => new TokenSigner({ secret: `#${FIRST}\n` }), /no secret/);
});

test('a verifier accepts each secret of a file, and no comment', () => {
  const verifier = new WebhookVerifier(`#old\n${FIRST}\n${SECOND}\n`);
  const verify = (/** @type {string} */ secret) => {
    const time = `${Math.floor(Date.now() / 1000)}`;
    const signature = `v1,${createHmac('sha256', secret).update(`id.${time}.7`).digest('base64')}`;
    return verifier.verify('7', { 'webhook-id': 'id', 'webhook-timestamp': time, 'webhook-signature': signature });
  };

  assert.deepEqual([verify(FIRST), verify(SECOND)], [7, 7]);
  assert.throws(() => verify('#old'), { code: 'signature' });
});

test('tokens have a topic, rights to presence, and a plausible lifetime', (t) => {
  t.mock.method(Date, 'now', () => 1_800_000_000_123);
  const signer = new TokenSigner({ secret: FIRST });
  const common = { sub: 'alice', iat: 1_800_000_000.123, exp: 1_800_000_301, topic: 'dm:*' };

  assert.deepEqual(claimsOf(signer.subscription('alice', 'dm:*')), common);
  assert.deepEqual(claimsOf(signer.subscription('alice', 'dm:*', { presence: true })), { ...common, presence: true });
  assert.throws(() => signer.subscription('alice', /** @type {any} */ (undefined)), /topic/);
  for (const presence of [undefined, true, ['room:*']]) {
    assert.deepEqual(claimsOf(signer.connection('alice', { presence })).presence, presence);
  }

  signer.connection('alice', { ttlMs: 400 * DAY_MS });
  assert.throws(() => signer.connection('alice', { ttlMs: 401 * DAY_MS }), /400 days/);
});

test('credentials without TLS are refused for a public address', () => {
  for (const host of PUBLIC) {
    assert.throws(() => new Service({ apis: `http://${host}`, key: KEY }), REMEDY, host);
    assert.throws(() => new Service({ apis: `http://proxy:hush@${host}` }), REMEDY, host);
    new Service({ apis: `https://${host}`, key: KEY }).close();
    new Service({ apis: `http://${host}` }).close();
  }
  for (const host of PRIVATE) new Service({ apis: `http://${host}`, key: KEY }).close();
});

test('requests and streams with a key dial no public address of a name', LIMIT, async (t) => {
  const settings = { apis: 'http://gateways.invalid', key: KEY };
  const dialed = stubNetwork(t, ['203.0.113.7']);

  await assert.rejects(new Service({ ...settings, deadlineMs: 500 }).user('alice'), REMEDY);
  const { registry, log } = openRegistry(t, settings);
  registry.start();
  await eventually(() => assert.match(log.join(), REMEDY));
  await registry.close();
  assert.deepEqual([...dialed], []);
});

test('the private addresses of such a name are dialed', LIMIT, async (t) => {
  const dialed = stubNetwork(t, ['2001:db8::7', '10.0.0.7']);
  const service = new Service({ apis: 'http://gateways.invalid', key: KEY, deadlineMs: 500 });

  await assert.rejects(service.user('alice'));
  assert.deepEqual([...dialed], ['10.0.0.7']);
});

test('a key comes from the content of its file, follows no redirect, and shows nowhere', LIMIT, async (t) => {
  const { url, requests } = await openStub(t, 307);
  const settings = { apis: url, key: `# chat\n${KEY}\n` };
  const service = new Service(settings);
  const { registry, log } = openRegistry(t, settings);

  const error = await service.user('alice').catch((/** @type {unknown} */ error) => error);
  const { registration } = addClient(registry, 'alice');
  await eventually(() => assert.match(log.join(), /307/));

  assert.deepEqual(new Set(requests.map(({ headers }) => headers['x-api-key'])), new Set([KEY]));
  assert.ok(requests.every((request) => request.url !== '/elsewhere'));
  const shown = [service, registry, registration, registry.status(), error, log, new TokenSigner({ secret: FIRST })];
  assert.doesNotMatch(inspect(shown, { depth: null, showHidden: true }), /hush|first-/);
  assert.throws(() => new Service({ apis: 'http://proxy:hush@[' }), (error) => !inspect(error).includes('hush'));
  assert.throws(() => new Service({ apis: url, key: `${KEY}\n${KEY}\n` }), /several keys/);
});

test('the 404 of a proxy is an outage, and no refusal of the key', LIMIT, async (t) => {
  const { registry } = openRegistry(t, { apis: (await openStub(t, 404)).url, key: KEY });
  assert.ok(await registry.mayServe(addClient(registry, 'alice').registration));
});
