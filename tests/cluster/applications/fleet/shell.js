/** Addresses of the installation, the operator's shell, and processes in the background. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { checkout, environment, settings } from '../guide.js';

/** Hosts have the last bytes and the ports of the manual. @param {number} last */
export const ip = (last) => `${settings.network}.${last}`;

/** API for the command line and the console. */
export const API = `http://${ip(11)}:7100`;

symlinkSync(settings.program, join(checkout, 'switchboard'));

/** @param {string} name file in the operator's folder */
export const read = (name) => readFileSync(join(checkout, name), 'utf8').trim();

/** @param {string} name @param {string} content */
export const write = (name, content) => writeFileSync(join(checkout, name), content);

/** @param {string} path file of the project */
export const shipped = (path) => readFileSync(join(settings.project, path), 'utf8');

/**
 * Runs commands with the first key.
 * @param {string} commands
 */
export async function attempt(commands) {
  const env = environment({
    PATH: `${checkout}:${process.env.PATH}`,
    SWITCHBOARD_API: API,
    SWITCHBOARD_KEY_FILE: 'cluster/first.key',
  });
  const shell = spawn('bash', ['-ec', commands], { cwd: checkout, env, stdio: ['ignore', 'pipe', 'pipe'] });

  const [stdout, stderr] = await Promise.all([text(shell.stdout), text(shell.stderr), once(shell, 'exit')]);
  return { code: shell.exitCode, stdout, output: stdout + stderr };
}

/**
 * Runs commands that must end with this code. Logs and returns all their output.
 * @param {string} commands
 */
export async function run(commands, expectedCode = 0) {
  const { code, output } = await attempt(commands);
  console.log(`$ ${commands.trim()}\n${output}`);
  assert.equal(code, expectedCode, `exit code of ${commands}`);
  return output;
}

/** @param {string} verb of the command line, with its arguments */
export async function json(verb) {
  const { stdout, output } = await attempt(`switchboard ${verb} -o json`);
  assert(stdout, output);
  return JSON.parse(stdout);
}

/** Process in the background, with its output in `NAME.log`. */
export class Daemon {
  #name;
  #child;
  #exit;

  /** @param {string} name @param {string[]} command @param {Record<string, string>} [variables] */
  constructor(name, [program = '', ...words], variables) {
    const log = openSync(join(checkout, `${name}.log`), 'a');
    this.#name = name;
    this.#child = spawn(program, words, { cwd: checkout, env: environment(variables), stdio: ['ignore', log, log] });
    this.#exit = once(this.#child, 'exit');
    closeSync(log);
  }

  get log() {
    return read(`${this.#name}.log`);
  }

  /** Process IDs of the children of its main thread. */
  get children() {
    const { pid } = this.#child;
    return (readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []).map(Number);
  }

  async stop() {
    this.#child.kill('SIGTERM');
    await this.#exit;
  }
}
