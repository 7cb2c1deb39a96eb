/**
 * Four workers with 40 users, through the procedures of "Operating your own servers" and through
 * faults. The faults come last, because their findings stay for a minute.
 */
import assert from 'node:assert/strict';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, inBrowser } from '../browser.js';
import * as cluster from './cluster.js';
import { Console } from './console.js';
import { Host } from './hosts.js';
import * as manual from './manual.js';
import * as prometheus from './prometheus.js';
import { ip, json, read, run } from './shell.js';
import { Users } from './users.js';
import { Witnesses, assertHas } from './witnesses.js';

/** Time for which a stalled worker stands still, well within its lease of 10 s. */
const FREEZE_MS = 5000;

/** Rounds of the crash loop. Each kills two workers. */
const CRASH_ROUNDS = 6;

const DIRECT = cluster.CARRIER_APIS;
const BALANCED = [cluster.BALANCER_API];
const WITH_WARNING = /^Everybody can be reached, with 1 warning$/;

/** All sockets are open, and no push arrives. */
const LOCKED_OUT = { reached: 0, online: 0, servers: 0, headline: /^Some users/ };

const alicesHost = new Host(ip(51));
const otherHost = new Host(ip(52));
const hosts = [alicesHost, otherHost];

/** @type {Users} */
let users;
/** @type {Console} */
let webConsole;
/** @type {Witnesses} */
let witnesses;

await inBrowser(async (newProfile) => {
  await install();
  users = new Users(hosts, { apis: DIRECT, key: read('shop.key') });
  webConsole = await Console.open(newProfile);
  witnesses = new Witnesses(users, webConsole);

  await lookAtTheFleet();
  await banAlice();
  await drainAWorkerAndDeploy();
  await restartTheCarriers();
  await moveBehindTheBalancer();
  await restartTheCarriers();
  await rotateTheKey();

  await deployARevokedKey();
  await revokeTheKeyInUse();
  await stallAWorker();
  await drainAllCarriers();
  await crashBehindTheBalancer();
  await crashInALoop();
  await witnesses.agree('recovered');
});

async function install() {
  await cluster.start();
  await run('switchboard keys create chat-1 --role gateway,push > chat-1.key');
  await run('switchboard keys create shop --role push > shop.key');
  await prometheus.start();

  for (const host of hosts) await host.deploy({ key: 'chat-1', apis: DIRECT });
}

async function lookAtTheFleet() {
  await witnesses.agree('healthy');
  assert.match(await run(manual.lookAround), /40 users +2 gateways +4 servers/);

  for (const worker of hosts.flatMap((host) => host.workers)) {
    assertHas(await serverOf(worker), {
      application: 'chat',
      host: hostname(),
      library: 'switchboard-node',
      key: 'chat-1',
      connections: users.at(worker),
    });
  }

  const { name, carrier } = await serverOf(users.alice.worker);
  await webConsole.shows('servers?application=chat', RegExp(name), /switchboard-node/, /chat-1/);
  await explainAlice('online', RegExp(name), RegExp(carrier), /room:lobby/, /No fault is known/);
}

async function banAlice() {
  await run('switchboard bans add alice');
  await witnesses.agree('banned user', { connected: 39, reached: 39, online: 39 });
  await explainAlice('offline', /The user is banned/);
  assertHas(await cluster.metrics(), { 'server_disconnects_total{cause="banned"}': 1 });

  await run('switchboard bans remove alice');
  await witnesses.agree('lifted ban');
}

async function drainAWorkerAndDeploy() {
  const { worker } = users.alice;
  const { name } = await serverOf(worker);
  await run(`SERVER=${name}\n${manual.drainWorker}`);
  assert.equal(users.at(worker), 0);
  await witnesses.agree('drained worker');

  await deploy(hosts, { key: 'chat-1', apis: DIRECT });
  await witnesses.agree('deployed');
  assert.doesNotMatch(await run('switchboard gateways -o wide'), RegExp(name));
}

async function restartTheCarriers() {
  const carriers = async () => (await json('servers')).applications[0].carriers;

  await users.noticeNothingOf(async () => {
    await run(manual.drainFirst);
    assert.deepEqual(await carriers(), ['gw-2']);
    await cluster.restartCarrier('gw-1');

    await run(manual.drainSecond);
    assert.deepEqual(await carriers(), ['gw-1']);
    await cluster.restartCarrier('gw-2');

    await run(manual.undrainSecond);
    await witnesses.agree('restarted carriers');
    assert.equal((await json('servers')).applications.length, 1);
  });
}

async function moveBehindTheBalancer() {
  await cluster.restartBalancer();
  await deploy(hosts, { key: 'chat-1', apis: BALANCED });
  await witnesses.agree('behind the balancer');

  await cluster.restartBalancer();
  await witnesses.agree('restarted balancer');
}

async function rotateTheKey() {
  await run(manual.createKey);
  await deploy([alicesHost], { key: 'chat-2', apis: BALANCED });
  await witnesses.agree('half of a rotation');

  // The second step comes too early, and must revoke nothing.
  await users.noticeNothingOf(async () => {
    assert.match(await run(manual.revokeOldKey, 1), /chat-1 .*chat \(2 servers, 20 connections\)/);
    await webConsole.shows('keys', /chat-1.*2 servers.*chat-2.*2 servers/s);
  });

  await deploy([otherHost], { key: 'chat-2', apis: BALANCED });
  assert.doesNotMatch(await run(manual.revokeOldKey), /cuts off/);
  await witnesses.agree('rotated key');
}

async function deployARevokedKey() {
  await alicesHost.deploy({ key: 'chat-1', apis: DIRECT });
  witnesses.ends.closed += 2;
  await run(manual.checkDeploy, 1);

  // A server whose key is refused welcomes no new client.
  const half = { connected: 20, reached: 20, online: 20, servers: 2 };
  await witnesses.agree('wrong key', { ...LOCKED_OUT, ...half, findings: ['bad refused'], alerts: ['StreamsRefused'] });
  await explainAlice('offline', /Restart the servers with a valid key/);
  await webConsole.shows('servers', /Refused streams/);
  await run(manual.lookAround);

  const refusals = (await cluster.metrics())['session_stream_refusals_total{cause="key"}'] ?? 0;
  const lines = cluster.carrierLog().filter((line) => /WARN.*refus.*chat/.test(line));
  assert(lines.length > 0 && lines.length < refusals, `${refusals} refusals have these lines: ${lines.join('\n')}`);

  await alicesHost.deploy({ key: 'chat-2', apis: DIRECT });
  await witnesses.agree('corrected key');
}

async function revokeTheKeyInUse() {
  assert.match(await run('switchboard keys revoke chat-2'), /cuts off chat \(4 servers, 40 connections\)/);
  witnesses.ends.key_revoked += 4;
  await witnesses.agree('revoked key', { ...LOCKED_OUT, findings: ['bad key_revoked'], alerts: ['StreamsRefused'] });
  await explainAlice('offline', /key was revoked/);

  await run('switchboard keys create chat-3 --role gateway,push > chat-3.key');
  await alicesHost.deploy({ key: 'chat-3', apis: BALANCED });
  await otherHost.deploy({ key: 'chat-3', apis: DIRECT });
  await witnesses.agree('replaced key');
}

async function stallAWorker() {
  const { worker } = users.alice;
  const recovery = new AbortController();
  const stalls = keepFreezing(worker, recovery.signal);

  await witnesses.agree('stalled worker', {
    reached: 40 - users.at(worker),
    stalled: 1,
    headline: /^Some users/,
    findings: ['bad stalled'],
    alerts: ['ServersStalled'],
    possibleAlerts: ['PushesFailing'],
  });
  await eventually(() => explainAlice('online', /does not read its pushes/));

  recovery.abort();
  await stalls;

  // The console may warn of the failed pushes for a minute.
  await witnesses.agree('recovered worker', { headline: /^Everybody can be reached/ });
}

async function drainAllCarriers() {
  const drained = { undrainedCarriers: 0, alerts: ['NoGateway', 'StreamsStranded'] };

  await users.noticeNothingOf(async () => {
    await run(manual.drainFirst);
    assert.match(await run('switchboard gateways drain gw-2', 1), /4 servers with 40 connections.*nowhere to go/);
    await witnesses.agree('all drained', { ...drained, headline: /^New clients/, findings: ['warn no_carrier'] });
    await webConsole.shows('gateways/gw-2', /nowhere to go/);
  });

  // The operator ignores the failure of the drain.
  await cluster.restartCarrier('gw-2');
  witnesses.ends.cut_off += 4;
  const possibleAlerts = ['PushesFailing', 'ServersCutOff'];
  const findings = ['bad cut_off', 'bad refused'];
  const otherTitles = ['All gateways are draining'];
  await witnesses.agree('no carrier', { ...LOCKED_OUT, ...drained, findings, otherTitles, possibleAlerts });
  await explainAlice('offline', /switchboard gateways undrain/);

  await run('switchboard gateways undrain gw-1; switchboard gateways undrain gw-2');
  await witnesses.agree('undrained', { headline: WITH_WARNING, findings: ['warn cut_off'], possibleAlerts });
}

async function crashBehindTheBalancer() {
  await alicesHost.crash();
  witnesses.ends.cut_off += 2;

  await witnesses.agree('crash behind the balancer', {
    connected: 20,
    reached: 20,
    online: 20,
    servers: 2,
    headline: /^Some users/,
    findings: ['bad cut_off'],
    alerts: ['ServersCutOff'],
    possibleAlerts: ['PushesFailing'],
  });
  await explainAlice('offline', /proxy/);
}

async function crashInALoop() {
  const release = { key: 'chat-3', apis: DIRECT };
  for (let round = 0; round < CRASH_ROUNDS; round += 1) {
    await alicesHost.deploy(release);
    await attached(alicesHost);
    await eventually(async () => assertHas(await users.experience(), { reached: 40 }));
    await alicesHost.crash();
    witnesses.ends.crashed += 2;
  }
  await eventually(() => explainAlice('offline', /without closing its session/));

  await alicesHost.deploy(release);
  await witnesses.agree('crash loop', {
    headline: WITH_WARNING,
    findings: ['warn crashes'],
    alerts: ['ServersCrashing'],
    // Pushes have failed since the crash behind the balancer, for about as long as the alert waits.
    possibleAlerts: ['PushesFailing', 'ServersCutOff'],
  });
  await webConsole.shows('servers', RegExp(`${witnesses.ends.crashed} servers of chat crashed`));
  await run(manual.lookAround);
}

/**
 * Replaces serving workers host by host, with the check of the manual after each.
 * @param {Host[]} targets @param {import('./hosts.js').Release} release
 */
async function deploy(targets, release) {
  for (const host of targets) {
    await host.deploy(release);
    witnesses.ends.closed += 2;
    await attached(host);
    await run(manual.checkDeploy);
  }
}

/** @param {Host} host */
async function attached(host) {
  for (const worker of host.workers) {
    await eventually(async () => assertHas(await serverOf(worker), { state: 'serving' }));
  }
}

/**
 * Lets a worker run only to renew its lease, like an event loop that keeps blocking.
 * @param {number} worker @param {AbortSignal} signal
 */
async function keepFreezing(worker, signal) {
  while (!signal.aborted) {
    await eventually(async () => assert((await serverOf(worker)).lease_remaining_ms > 9000));
    process.kill(worker, 'SIGSTOP');
    await sleep(FREEZE_MS);
    process.kill(worker, 'SIGCONT');
  }
}

/**
 * Asserts that `whereis` and the console's page of the user both have these texts.
 * @param {'online' | 'offline'} state @param {...RegExp} patterns
 */
async function explainAlice(state, ...patterns) {
  const output = await run(manual.whereIsAlice, state === 'online' ? 0 : 3);
  for (const pattern of patterns) assert.match(output.replace(/\s+/g, ' '), pattern);

  await webConsole.shows('users/alice', RegExp(state), ...patterns);
}

/** @param {number} worker process ID */
async function serverOf(worker) {
  /** @type {{ servers: { pid: number, name: string, carrier: string, lease_remaining_ms: number }[] }} */
  const { servers } = await json('servers');
  return servers.find(({ pid }) => pid === worker) ?? assert.fail(`the worker ${worker} has no session`);
}
