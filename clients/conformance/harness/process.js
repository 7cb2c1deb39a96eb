/** Child processes that end with the suite, even if the suite is killed. */
import { spawn } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readFileSync, readdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { eventually } from './time.js';

/**
 * Script that becomes the command in its arguments, and leaves a guard in the process group. The
 * guard kills the group when the suite's end of descriptor 3 closes. While it lives, no other
 * process can get the ID of the group.
 */
const GUARDED = '( (read -r _ <&3; kill -KILL 0) & ); exec "$@" 3<&-';

/** Command with its own process group and log file. It can be started again after its end. */
export class Process {
  #command;
  #environment;
  #logFile;
  /** @type {import('node:child_process').ChildProcess | undefined} */
  #child;

  /**
   * @param {string} name
   * @param {string[]} command
   * @param {NodeJS.ProcessEnv} environment
   * @param {string} folder
   */
  constructor(name, command, environment, folder) {
    this.name = name;
    this.#command = command;
    this.#environment = environment;
    this.#logFile = join(folder, `${name}.log`);
    this.start();
  }

  get pid() {
    const pid = this.#child?.pid;
    if (!pid) throw new Error(`${this.name} has not been started`);
    return pid;
  }

  /** Exit code or signal; `undefined` while the process runs. */
  get exit() {
    return this.#child?.exitCode ?? this.#child?.signalCode ?? undefined;
  }

  /** Standard output and error of all starts. */
  get log() {
    return readFileSync(this.#logFile, 'utf8');
  }

  start() {
    this.#child?.stdio[3]?.destroy();
    const log = openSync(this.#logFile, 'a');
    this.#child = spawn('sh', ['-c', GUARDED, 'sh', ...this.#command], {
      env: this.#environment,
      detached: true,
      stdio: ['ignore', log, log, 'pipe'],
    });
    closeSync(log);
  }

  assertRuns() {
    if (this.exit === undefined) return;
    throw new Error(`${this.name} has ended with ${this.exit}: ${this.log.trim().split('\n').at(-1)}`);
  }

  /**
   * Signals the process, or another member of its group.
   * @param {NodeJS.Signals} signal
   * @param {number} [pid]
   */
  signal(signal, pid = this.pid) {
    if (!Number.isInteger(pid) || status(`/proc/${pid}`)?.group !== this.pid)
      throw new Error(`process ${pid} is not in the process group of ${this.name}`);
    process.kill(pid, signal);
  }

  /**
   * Sends SIGSTOP, and waits until every thread has stopped.
   * @param {number} [pid]
   */
  async freeze(pid = this.pid) {
    this.signal('SIGSTOP', pid);
    const isStopped = (/** @type {string} */ thread) => (status(`/proc/${pid}/task/${thread}`)?.state ?? 'T') === 'T';
    await eventually(`process ${pid} stands still`, () => readdirSync(`/proc/${pid}/task`).every(isStopped));
  }

  /** Sends SIGTERM, and waits for the end. */
  async terminate() {
    this.signal('SIGTERM');
    await eventually(`${this.name} ends after SIGTERM`, () => this.exit !== undefined);
  }

  /** Kills the whole group, and waits for the end of the process. */
  async kill() {
    if (this.exit === undefined) process.kill(-this.pid, 'SIGKILL');
    this.#child?.stdio[3]?.destroy();
    await eventually(`${this.name} ends after SIGKILL`, () => this.exit !== undefined);
  }
}

/** Creates a folder that is removed after the end of the suite, when its processes have died. */
export function temporaryFolder() {
  const folder = mkdtempSync(join(tmpdir(), 'switchboard-conformance-'));
  const script = 'read -r _; [ ! -e "$1" ] || { sleep 1; rm -rf "$1"; }';
  spawn('sh', ['-c', script, 'sh', folder], { detached: true, stdio: ['pipe', 'ignore', 'ignore'] });
  return folder;
}

/** @param {string} folder of a process or a thread in /proc */
function status(folder) {
  try {
    const text = readFileSync(`${folder}/stat`, 'utf8');
    const [state, , group] = text.slice(text.lastIndexOf(')') + 2).split(' ');
    return { state, group: Number(group) };
  } catch {
    return undefined;
  }
}
