/** Fleet of agents through a crash of a gateway, a rolling upgrade, and the end of the agents. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { checkout, commandsOf, lineOf, run, settings, startCluster, terminal } from './guide.js';

const [cluster = '', start = '', crash = '', upgrade = '', stopAgents = '', stopGateways = ''] =
  commandsOf('examples/agents/README.md');
const { ready } = await startCluster('agents', cluster);
const [node = assert.fail('no directory node')] = ready.directories;
const variables = {
  HOST: settings.host,
  DIRECTORY: node.peer,
  SWITCHBOARD_API: `http://${node.api}`,
  SWITCHBOARD_LEASE: `${settings.leaseMs}ms`,
  TIMEOUT_MS: '300000',
};

const service = terminal(start.replace(/^node service/m, 'exec $&'), variables);
const lines = /** @type {string[]} */ ([]);
const output = createInterface(service.stdout).on('line', (line) => lines.push(line));
await lineOf(service, /^answered /);

/** @param {string} line progress of the service */
function countsOf(line) {
  const count = (/** @type {string} */ name) => Number(RegExp(`${name} (\\d+)`).exec(line)?.[1] ?? 0);
  const unknown = count('unknown');
  // `no_response` is a matter between the service and an API, in which no agent takes part.
  return { answered: count('answered'), notSent: count('not sent'), unknown, cutOff: unknown - count('no_response') };
}

/**
 * Waits for a line of the service whose counts fulfil a condition.
 * @param {(counts: ReturnType<typeof countsOf>) => boolean} holds
 */
async function until(holds) {
  for (const signal = AbortSignal.timeout(2 * settings.patienceMs); ; ) {
    const [line] = await once(output, 'line', { signal });
    if (line.startsWith('answered ') && holds(countsOf(line))) return countsOf(line);
  }
}

/** Waits until all agents are connected, and have had time for some jobs each. */
async function work() {
  const users = Array.from({ length: 30 }, (_, index) => `agent-${index + 1}`);
  for (const deadline = Date.now() + settings.patienceMs; ; await until(() => true)) {
    const response = await fetch(`http://${node.api}/v1/users:lookup`, { method: 'POST', body: JSON.stringify({ users }) });
    const found = /** @type {any} */ (await response.json()).users;
    if (users.every((user) => found?.[user].connections.length === 1)) break;
    assert(Date.now() < deadline, 'some agents are not connected');
  }
  const before = await until(() => true);
  return until(({ answered }) => answered > before.answered + 100);
}

assert.equal((await work()).unknown, 0);

// No call can reach its timeout of 5 minutes, so the crash itself ends the unknown ones.
await run(crash, variables);
await until(({ unknown }) => unknown > 0);
const crashed = await work();

await run(upgrade, variables);
assert.equal((await work()).cutOff, crashed.cutOff, 'the upgrade has cut calls off');

await run(stopAgents, variables);
const stopped = await until(() => true);
await until(({ notSent }) => notSent > stopped.notSent);
service.kill('SIGINT');
// The gateways write to files, and the agents have ended, so the output ends with the service.
const [code] = await once(service, 'close');
await run(stopGateways, variables);
const faults = ['answered, but never ran: 0', 'not sent, but ran: 0', 'wrong answer: 0', 'ran twice: 0'];
assert.deepEqual([code, lines.slice(-4)], [0, faults]);

const runs = readFileSync(join(checkout, 'examples/agents/run/ledger'), 'utf8').trim().split('\n');
assert(runs.length > crashed.answered && new Set(runs).size === runs.length, 'the ledger contradicts the audit');
process.exit();
