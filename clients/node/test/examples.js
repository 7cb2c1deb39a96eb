/** The examples in `examples/own-servers`, started as their pages say, with real clients. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, test } from 'node:test';
import WebSocket from 'ws';
import { PATIENCE_MS, apis, eventually, range, service, untilOutcome } from './testbed.js';

/** @import { TestContext } from 'node:test' */

/** Options of a test that includes an installation. */
const LIMIT = { timeout: 10 * PATIENCE_MS };

const project = join(import.meta.dirname, '../../..');
const checkout = mkdtempSync(join(tmpdir(), 'own-servers-'));
after(() => rmSync(checkout, { recursive: true, maxRetries: 5 }));

const workspace = ['.npmrc', 'package.json', 'package-lock.json'];
for (const path of [...workspace, 'clients/node', 'examples/own-servers/node', 'examples/own-servers/ocpp']) {
  const filter = (/** @type {string} */ file) => basename(file) !== 'node_modules';
  cpSync(join(project, path), join(checkout, path), { recursive: true, filter });
}

/**
 * Commands on the page of an example.
 * @param {string} name
 */
function commandsOf(name) {
  const page = readFileSync(join(checkout, 'examples/own-servers', name, 'README.md'), 'utf8');
  return page.split('\n').filter((line) => line.startsWith('cd '));
}

/**
 * Runs a command until the test ends.
 * @param {TestContext} t
 * @param {string | undefined} command
 * @param {RegExp} awaited output
 */
async function terminal(t, command, awaited) {
  const npm = { npm_config_prefer_offline: 'true', npm_config_audit: 'false', npm_config_update_notifier: 'false' };
  const own = { SWITCHBOARD_APIS: `${apis}`, HOST: '127.0.0.1', PORT: '0', WORKERS: '2', npm_config_omit: 'dev' };
  const env = { ...process.env, ...npm, ...own };
  const shell = spawn('sh', ['-c', `${command}`], { cwd: checkout, env, detached: true, stdio: ['ignore', 'pipe', 2] });
  t.after(() => shell.exitCode === null && process.kill(-Number(shell.pid), 'SIGKILL'));
  let output = '';
  await new Promise((resolve, reject) => {
    shell.stdout?.on('data', (text) => awaited.test((output += text)) && resolve(undefined));
    shell.on('exit', () => reject(new Error(`${command} has ended: ${output}`)));
  });
  return `${awaited.exec(output)}`;
}

/** @param {string} url */
async function openSocket(url) {
  /** @type {any[]} */
  const frames = [];
  const socket = new WebSocket(url).on('message', (text) => frames.push(JSON.parse(`${text}`)));
  const of = (/** @type {string} */ event) => frames.filter((frame) => frame.event === event).map(({ data }) => data);
  socket.on('error', () => {});
  await eventually(() => assert.ok(of('welcome').length));
  return { socket, of, worker: of('welcome')[0]?.worker };
}

test('a room spans the workers of the chat server', LIMIT, async (t) => {
  const url = await terminal(t, commandsOf('node')[0], /ws:\S+(?=\n)/);
  const [alice, stranger] = [await openSocket(`${url}/?user=alice&room=7`), await openSocket(`${url}/?user=sam`)];
  let [bob, count] = [alice, 0];
  await eventually(async () => {
    bob = await openSocket(`${url}/?user=bob-${count++}&room=7`);
    assert.notEqual(bob.worker, alice.worker);
  });
  await eventually(async () => assert.equal((await service.topic('room:7')).gateways.length, 2));
  // After a stall of the machine, a message can be lacking.
  await eventually(() => {
    if (bob.of('said').length === 0) alice.socket.send('hello');
    assert.deepEqual(bob.of('said')[0], { user: 'alice', text: 'hello' });
  });
  await untilOutcome('delivered', () => service.pushToUser('sam', { event: 'news', data: 1 }));
  await eventually(() => assert.ok(stranger.of('news').length));
  assert.deepEqual(stranger.of('said'), []);
  for (const query of ['', `?user=a&room=${'x'.repeat(200)}`])
    assert.equal((await once(new WebSocket(`${url}/${query}`), 'close'))[0], 1008);
});

test('the excerpt in the guide runs, and outlives bad clients', LIMIT, async (t) => {
  const excerpt = `${/```js\n([^]*?)```/.exec(readFileSync(`${process.env.CHECKOUT}/docs/guides/own-servers.md`, 'utf8'))?.[1]}`;
  const listener = "({ host: '127.0.0.1', port: 0 }, function () { console.log(`ws://127.0.0.1:${this.address().port}`); })";
  const program = excerpt.replace(/apis: '.*'/, `apis: '${apis}'`).replace('({ port: 8000 })', () => listener);
  assert.doesNotMatch(program, /:\s?8[01]0[012]\b/);
  writeFileSync(join(checkout, 'examples/own-servers/node/excerpt.js'), program);
  const url = await terminal(t, commandsOf('node')[0]?.replace('npm start', 'node --preserve-symlinks excerpt.js'), /ws:\S+(?=\n)/);
  const [ida, rude] = [await openSocket(`${url}/?user=ida`), await openSocket(`${url}/?user=rude`)];
  rude.socket.send(Buffer.from([255]), { binary: false });
  await once(rude.socket, 'close');
  assert.equal((await once(new WebSocket(`${url}/?user=${'x'.repeat(256)}`), 'close'))[0], 1008);
  await untilOutcome('delivered', () => service.pushToTopic('lobby', { event: 'news', data: 1 }));
  await eventually(() => assert.ok(ida.of('news').length));
});

/**
 * Connects a charger that checks all messages against the schemas of OCPP 1.6.
 * @param {TestContext} t
 * @param {string} endpoint
 * @param {string} identity
 */
async function openCharger(t, endpoint, identity) {
  const { RPCClient } = createRequire(join(checkout, 'examples/own-servers/ocpp/'))('ocpp-rpc');
  const options = { protocols: ['ocpp1.6'], strictMode: true, reconnect: false, callTimeoutMs: PATIENCE_MS };
  const charger = new RPCClient({ endpoint, identity, ...options });
  t.after(() => charger.close({ force: true }));
  await charger.connect();
  return charger;
}

test('calls reach OCPP chargers on two servers', LIMIT, async (t) => {
  const [serve, simulate] = commandsOf('ocpp');
  const first = await terminal(t, serve, /ws:\S+(?=\n)/);
  const second = await terminal(t, serve?.replace('npm install && ', ''), /ws:\S+(?=\n)/);
  const call = (/** @type {string} */ event, /** @type {object} */ data, user = 'cp-1') =>
    service.call(user, event, data, { waitMs: PATIENCE_MS, timeoutMs: PATIENCE_MS });

  const reset = untilOutcome('reply', () => call('Reset', { type: 'Soft' }, 'charger-7'));
  await terminal(t, `${simulate} ${first}`, /Boot[^]*Accepted/);
  assert.deepEqual((await reset).reply, { status: 'Accepted' });

  // A server that is still starting may register a socket too late to displace another one.
  await (await openCharger(t, second, 'cp-2')).call('Heartbeat', {});
  const old = await openCharger(t, first, 'cp-1');
  await old.call('Heartbeat', {});
  const [closed, charger] = await Promise.all([once(old, 'close'), openCharger(t, second, 'cp-1')]);
  assert.equal(closed[0].code, 4004);
  assert.ok((await charger.call('Heartbeat', {})).currentTime);

  let open = 0;
  charger.handle('DataTransfer', async (/** @type {any} */ { params }) => {
    open++;
    await charger.call('Heartbeat', {});
    return { status: open-- === 1 ? 'Accepted' : 'Rejected', data: params.data };
  });
  const transfer = (/** @type {number} */ n) => call('DataTransfer', { vendorId: 'test', data: `${n}` });
  const results = await Promise.all(range(20).map((n) => untilOutcome('reply', () => transfer(n))));
  assert.deepEqual(results.map(({ reply }) => reply), range(20).map((n) => ({ status: 'Accepted', data: `${n}` })));
  assert.equal((await untilOutcome('error', () => call('ClearCache', {}))).error.code, 'NotImplemented');
});
