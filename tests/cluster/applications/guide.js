/** Run of the commands of a guide in a new checkout, with addresses of the test's own. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Network } from './network.js';

/**
 * A script has `browser`, or `host` as a loopback address of its own. The chat has a `backEnd`, and
 * the fleet a loopback `network` such as `127.3.4`.
 * @type {{ project: string, program: string, browser: string, host: string, leaseMs: number,
 *   patienceMs: number, isLong: boolean, backEnd?: 'express' | 'fastapi', network: string }}
 */
export const settings = JSON.parse(process.env.SETTINGS ?? '');

/** @typedef {{ id: string, api: string, clients: string }} Gateway */

/** Stand-in for Cargo, which runs the built program on free ports. */
const CARGO = `cargo() {
  [ "$1 $2 $3 $4" = 'run --profile quick --' ]
  shift 4
  exec target/quick/switchboard "$@" --ports auto --directories 1 --lease ${settings.leaseMs}ms
}`;

const isFastApi = settings.backEnd === 'fastapi';

export const checkout = mkdtempSync(join(tmpdir(), 'checkout-'));

/**
 * Blocks of shell commands in a guide.
 * @param {string} path of the guide in the project
 */
export function commandsOf(path) {
  const page = readFileSync(join(settings.project, path), 'utf8');
  return [...page.matchAll(/^```sh\n(.*?)^```$/gms)].map((block) => block[1] ?? '');
}

/**
 * Checks an example out, and starts its cluster.
 * @param {string} name of the example
 * @param {string} commands
 * @param {Record<string, string>} [variables] further settings of the cluster
 */
export async function startCluster(name, commands, variables) {
  checkOut(`clients/js clients/node examples/${name} ${isFastApi ? `clients/python examples/${name}-fastapi` : ''}`);
  const dev = terminal(`${CARGO}\n${commands}`, variables);
  /** @type {{ gateways: Gateway[], directories: { api: string, peer: string }[] }} */
  const ready = JSON.parse(await lineOf(dev, /"ready":true/));
  return { dev, ready };
}

/**
 * Runs commands that must succeed.
 * @param {string} commands
 * @param {Record<string, string>} variables
 */
export async function run(commands, variables) {
  const shell = terminal(commands, variables);
  shell.stdout.pipe(process.stdout);
  assert.deepEqual(await once(shell, 'exit'), [0, null], commands);
}

/**
 * Starts the cluster and the back end. The pages reach the gateways through `network`.
 * @param {string} name of the guide and of its example
 * @param {Record<string, string>} [variables] further settings of the cluster
 */
export async function followGuide(name, variables) {
  const [first = '', second = '', ...more] = commandsOf(`examples/${name}/README.md`);
  const { dev, ready } = await startCluster(name, first, variables);
  const { gateways } = ready;
  const network = new Network();
  const urls = await Promise.all(gateways.map(async ({ clients }) => `ws://${await network.route(clients)}/ws`));
  const addresses = { SWITCHBOARD_API: gateways.map(({ api }) => `http://${api}`).join() };
  const start = isFastApi ? (more.find((block) => block.includes('uvicorn')) ?? assert.fail('no uvicorn')) : second;
  const backEnd = terminal(start, { ...addresses, SWITCHBOARD_WS: urls.join(), PORT: '0', UVICORN_PORT: '0' });
  const url = `${/http:[/\d.:]*\d/.exec(await lineOf(backEnd, /^Open |Uvicorn running on /))}/`;

  return {
    url,
    urls,
    network,
    apis: addresses.SWITCHBOARD_API.split(','),
    /** Blocks of commands after the first two. */
    more,
    /** @param {string} commands */
    run: (commands) => run(commands, addresses),
    /** @param {string} id */
    kill: (id) => process.kill(processOf(dev.pid, gateways.find((gateway) => gateway.id === id)), 'SIGKILL'),
    /** @param {string} path */
    async lookUp(path) {
      const answers = gateways.map(({ api }) => fetch(`http://${api}/v1/${path}`).then((answer) => answer.json()));
      return /** @type {Promise<{ connections: { id: string, gateway: string }[] }>} */ (Promise.any(answers));
    },
  };
}

/**
 * Copies folders, and the files of the npm workspace that lock their packages.
 * @param {string} folders
 */
function checkOut(folders) {
  /** @type {{ workspaces: string[] }} */
  const { workspaces } = JSON.parse(readFileSync(join(settings.project, 'package.json'), 'utf8'));
  const manifests = ['.npmrc', 'package.json', 'package-lock.json', ...workspaces.map((name) => `${name}/package.json`)];
  const excluded = ['node_modules', '.venv', 'target', 'examples/agents/run'].map((name) => `--exclude=${name}`);
  const copy = `tar --hard-dereference -cf - ${excluded.join(' ')} ${manifests.join(' ')} ${folders} | tar -xf - -C "$0"`;
  execFileSync('sh', ['-c', copy, checkout], { cwd: settings.project });
  mkdirSync(join(checkout, 'target/quick'), { recursive: true });
  symlinkSync(settings.program, join(checkout, 'target/quick/switchboard'));
}

/**
 * Variables for a child process, without the caller's own settings of Switchboard.
 * @param {Record<string, string>} [variables]
 */
export function environment(variables) {
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('SWITCHBOARD_'));
  return {
    ...Object.fromEntries(inherited),
    SWITCHBOARD_PROFILES: join(checkout, 'profiles.toml'),
    npm_config_prefer_offline: 'true',
    npm_config_audit: 'false',
    npm_config_update_notifier: 'false',
    PIP_COMPILE: 'false',
    PIP_DISABLE_PIP_VERSION_CHECK: 'true',
    ...variables,
  };
}

/** @param {string} commands @param {Record<string, string>} [variables] */
export function terminal(commands, variables) {
  const env = environment(variables);
  return spawn('sh', ['-ec', `exec 2>&1\n${commands}`], { cwd: checkout, env, stdio: ['ignore', 'pipe', 'inherit'] });
}

/**
 * Copies the output of a shell to the log, and waits for a line in it.
 * @param {ReturnType<typeof terminal>} shell
 * @param {RegExp} pattern
 * @returns {Promise<string>}
 */
export function lineOf(shell, pattern) {
  return new Promise((resolve, reject) => {
    shell.on('exit', () => reject(new Error(`the commands have ended without ${pattern}`)));
    createInterface(shell.stdout).on('line', (line) => {
      console.log(line);
      if (line.includes('EBADENGINE')) reject(new Error(line));
      if (pattern.test(line)) resolve(line);
    });
  });
}

/**
 * Child of `dev` that runs a gateway or a directory node. Only its environment names its addresses.
 * @param {number | undefined} dev
 * @param {{ api: string } | undefined} addresses
 */
export function processOf(dev, addresses) {
  assert(addresses);
  const tasks = readdirSync(`/proc/${dev}/task`);
  const children = tasks.flatMap((task) => childrenOf(`/proc/${dev}/task/${task}`));
  const child = children.find((id) => readFileSync(`/proc/${id}/environ`, 'utf8').includes(`"${addresses.api}"`));
  assert(child, `no process at ${addresses.api}`);
  return Number(child);
}

/** @param {string} task folder of a thread, which may have ended */
function childrenOf(task) {
  try {
    return readFileSync(`${task}/children`, 'utf8').match(/\d+/g) ?? [];
  } catch {
    return [];
  }
}
