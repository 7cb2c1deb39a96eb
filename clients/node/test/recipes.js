/** Servers that the manual prints, run as printed against a client that does not read. */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import WebSocket from 'ws';
import { LIMIT, PATIENCE_MS, apis, eventually, range, service, untilOutcome } from './testbed.js';

/** @import { TestContext } from 'node:test' */

/** Message of 1 MB, and a number of them that no server may hold for one client. */
const FLOOD = { data: 'x'.repeat(1_000_000), count: 56 };

/** Options of the listener, which prints its URL. */
const LISTENER = `({ host: process.env.HOST, port: Number(process.env.PORT) }, function () {
  console.log('ws://' + process.env.HOST + ':' + this.address().port);
})`;

/** Rest of a server whose recipe has only the function `serve`. */
const AROUND_SERVE = `
import { WebSocketServer } from 'ws';

new WebSocketServer${LISTENER}.on('connection', (socket, request) => {
  serve(socket, new URL(request.url, 'ws://server').searchParams.get('user'));
});`;

const project = join(import.meta.dirname, '../../..');

// Here the scripts find the packages of the library.
const folder = mkdtempSync(join(project, 'recipes-'));
after(() => rmSync(folder, { recursive: true }));

/**
 * First block of JavaScript on a page that has this text, with the addresses of the test.
 * @param {string} page
 * @param {string} text
 */
function printed(page, text) {
  const blocks = readFileSync(join(`${process.env.CHECKOUT}`, page), 'utf8').matchAll(/```js\n([^]*?)```/g);
  const block = `${[...blocks].find(([, code]) => code?.includes(text))?.[1]}`;

  const code = block.replace(/apis: .*'\]?/, 'apis: process.env.SWITCHBOARD_APIS').replace('({ port: 8000 })', LISTENER);
  assert.doesNotMatch(code, /:\s?8[01]0[012]\b/);
  return code;
}

/** @param {string} code */
function scriptOf(code) {
  const script = join(folder, `${randomUUID()}.mjs`);
  writeFileSync(script, code);
  return script;
}

/** @param {string} script */
async function checkBacklog(script) {
  const duty = ['clients/conformance/duties.js', '--server', `node '${script}'`, 'backlog'];
  await promisify(execFile)('node', duty, { cwd: project });
}

/**
 * Runs a server until the test ends, and returns its URL.
 * @param {TestContext} t
 * @param {string} script
 */
async function listen(t, script) {
  const own = { SWITCHBOARD_APIS: `${apis}`, HOST: '127.0.0.1', PORT: '0', PING_MS: '3600000', WRITE_MS: '3600000' };
  const server = spawn('node', [script], { env: { ...process.env, ...own }, stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => server.kill('SIGKILL'));
  return /ws:[^"\s]+/.exec(`${await once(server.stdout, 'data')}`);
}

/**
 * Like `listen`, but returns a function that connects a new user.
 * @param {TestContext} t
 * @param {string} script
 */
async function start(t, script) {
  const url = await listen(t, script);
  return async () => {
    const user = randomUUID();
    const socket = new WebSocket(`${url}?user=${user}`).on('error', () => {});
    t.after(() => socket.terminate());
    await once(socket, 'open');
    await becomes(user, { online: true });
    return { user, socket };
  };
}

/**
 * @param {string} user
 * @param {{ online: boolean }} expected
 */
function becomes(user, { online }) {
  return eventually(async () => assert.equal((await service.user(user)).online, online));
}

test('the server of the README limits the backlog of a client', LIMIT, async () => {
  await checkBacklog(scriptOf(printed('README.md', 'new Registry') + AROUND_SERVE));
});

test('the server of the README outlives a malformed frame', LIMIT, async (t) => {
  const connect = await start(t, scriptOf(printed('README.md', 'new Registry') + AROUND_SERVE));
  const rude = await connect();

  rude.socket.send(Buffer.from([255]), { binary: false });
  await once(rude.socket, 'close');
  await connect();
});

test('the server of the guide limits the backlog of a client', LIMIT, async () => {
  await checkBacklog(scriptOf(printed('docs/guides/own-servers.md', 'new Registry')));
});

test('the recipe for calls outlives bad answers, and limits the backlog of a client', LIMIT, async (t) => {
  const script = scriptOf(`
    import { EventEmitter, once } from 'node:events';
    import { HandlerError, Registry } from 'switchboard-service';

    const registry = new Registry({ apis: process.env.SWITCHBOARD_APIS, leaseMs: ${PATIENCE_MS} });

    function serve(socket, user) {
      const client = { push: () => false, close() {}, missed() {} };
      ${printed('docs/reference/registry.md', 'answerCall')}
      const registration = registry.register(user, client);
      socket.on('close', () => registry.unregister(registration));
    }
    ${AROUND_SERVE}`);
  const { user, socket } = await (await start(t, script))();

  for (const text of ['{', 'null']) socket.send(text);
  socket.on('message', (text) => socket.send(JSON.stringify({ re: JSON.parse(`${text}`).id, data: 'pong' })));
  assert.equal((await untilOutcome('reply', () => service.call(user, 'ping'))).reply, 'pong');

  socket.pause();
  const call = () => service.call(user, 'fill', FLOOD.data, { timeoutMs: 200 });
  let calls = 0;
  await eventually(async () => {
    const results = await Promise.all(range(8).map(call));
    calls += results.filter(({ outcome }) => outcome === 'unknown').length;
    assert.ok(calls >= 2 * FLOOD.count || !(await service.user(user)).online);
  });
  await becomes(user, { online: false });
});

test('the echo server limits the answers that wait for a client', LIMIT, async (t) => {
  const { user, socket } = await (await start(t, join(project, 'examples/node/server.js')))();

  socket.pause();
  for (let count = 0; count < FLOOD.count; count++) socket.send(FLOOD.data);
  await becomes(user, { online: false });
});

test('the room for two players never admits a third', LIMIT, async (t) => {
  const guide = printed('docs/guides/own-servers.md', 'async function play');
  const script = scriptOf(`import { Registry } from 'switchboard-service';
const registry = new Registry({ apis: process.env.SWITCHBOARD_APIS });
const serve = (socket, user) => play(socket, user, 'game:7');
${guide}${AROUND_SERVE}`);
  await service.setMemberRule('games', { topics: ['game:*'], graceMs: 0 });
  t.after(() => service.deleteMemberRule('games'));

  const urls = [await listen(t, script), await listen(t, script)];
  const guests = range(6).map((nth) => {
    const socket = new WebSocket(`${urls[nth % 2]}?user=player-${nth}`);
    const guest = { socket, user: `player-${nth}`, code: 0, players: /** @type {string[]} */ ([]) };
    socket.on('message', (text) => (guest.players = JSON.parse(`${text}`).data));
    socket.on('close', (code) => (guest.code = code));
    t.after(() => socket.terminate());
    return guest;
  });

  await eventually(async () => assert.equal(guests.filter(({ code }) => code === 4000).length, 4));
  const [first = assert.fail(), second = assert.fail()] = guests.filter(({ code }) => code === 0);
  await eventually(async () => assert.deepEqual(first.players.toSorted(), [first.user, second.user]));
  await eventually(async () => assert.deepEqual(second.players, first.players));
  for (const { code, players } of guests) assert.ok(code === 0 || players.length === 0);

  first.socket.close();
  await eventually(async () => assert.deepEqual(second.players, [second.user]));
});
