/** Keys that the cluster refuses. A library then knows no bans, so it serves nobody new. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { WRONG_KEY } from '../harness/testbed.js';
import { eventually, later, show } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Server, ServerSettings } from '../harness/server.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Words of which a line about the key has one. */
const WORDS = /\b401\b|unauthori[sz]ed|\bkey\b/i;

/** Lines about one lasting failure. Each address of the cluster may have its own. */
const LINES_MAX = 3;

/** Time by which a library serves unregistered sockets in an outage: 3 s, and a margin. */
const OUTAGE_MS = 4000;

/** Delay of responses, which keeps the response to an `attach` apart from the first results. */
const DELAY_MS = 100;

/** @param {Trial} trial */
export async function wrongKey(trial) {
  const server = await trial.testbed.server('misconfigured');
  const lost = await start(trial, { key: trial.cluster.key, app: trial.name('absent') });
  const clients = [
    await newcomer(trial, server),
    await newcomer(trial, server, { policy: 'oldest_wins' }),
    await newcomer(trial, lost),
  ];
  const lines = () => server.process.log.split('\n').filter((line) => WORDS.test(line));
  await eventually(`the log has a line like ${WORDS}`, () => lines().length > 0);

  await sleep(OUTAGE_MS);
  await assertWaiting(clients);
  assert(lines().length <= LINES_MAX, `the log has ${lines().length} lines about the key`);
  assert(!server.process.log.includes(WRONG_KEY), 'the log shows the key');
  await trial.testbed.retire(['misconfigured']);
}

/** @param {Trial} trial */
export async function refusedKey(trial) {
  const { relay } = trial.testbed;
  const [app, banned] = [trial.name('app'), trial.name('banned')];
  await trial.service.request('POST', '/v1/apps', { id: app }, 409);
  await trial.service.in(app).request('PUT', `/v1/bans/${banned}`, {});
  const server = await start(trial, { apis: [relay.url], key: trial.cluster.key, app });
  const granted = await trial.open(server).registered();

  await trial.service.request('PATCH', `/v1/apps/${app}`, { enabled: false });
  await eventually('the library is not healthy', async () => !(await granted.succeed('status')).status.healthy);
  const [welcome, unwelcome] = [await newcomer(trial, server), await newcomer(trial, server, { user: banned })];

  // The refusal outlasts an outage.
  relay.cut();
  await eventually('the library has tried the cluster twice', () => relay.refusals >= 2);
  await sleep(OUTAGE_MS);
  await assertWaiting([welcome, unwelcome]);
  assert((await granted.succeed('serve')).may, 'a socket that the cluster had granted is not served');

  await trial.service.request('PATCH', `/v1/apps/${app}`, { enabled: true });
  relay.mend();
  relay.slow(DELAY_MS);
  await welcome.registered();
  await unwelcome.closed();
  if (!trial.hasStalled) assertNotServed(unwelcome);
}

/**
 * Starts a server that ends with the trial.
 * @param {Trial} trial
 * @param {Partial<ServerSettings>} settings
 */
async function start(trial, settings) {
  const server = await trial.testbed.startWith({}, settings);
  trial.defer(() => server.process.kill());
  return server;
}

/**
 * Opens a socket that asks to be served, and to join a topic.
 * @param {Trial} trial
 * @param {Server} server
 * @param {Parameters<Trial['open']>[1]} [identity]
 */
async function newcomer(trial, server, identity) {
  const client = trial.open(server, identity);
  await client.opened();
  later(client.command('serve'));
  later(client.command('join', { topic: trial.name('room') }));
  return client;
}

/** @param {Client[]} clients */
async function assertWaiting(clients) {
  for (const client of clients) {
    await client.flush();
    assertNotServed(client);
    assert(!client.closure, `${client.name} is closed with ${show(client.closure)}`);
    assert.deepEqual(client.all('done'), [], `a command of ${client.name} has ended without a grant`);
  }
}

/** @param {Client} client */
function assertNotServed(client) {
  const isServed = client.find('welcome') || client.all('done').some(({ may }) => may);
  assert(!isServed, `${client.name} is served, although the cluster has not granted it`);
}
