/** Evidence of a stall of the machine: slow reads at the gateways, and slow steps of a case. */
import { setTimeout as sleep } from 'node:timers/promises';

/** Shortest time between two probes of one process. */
const PAUSE_MS = 100;

/** Delay that shows a stall. With a short block, it is a quarter of the shortest lease. */
const STALL_MS = 300;

export class StallMeter {
  #hasSlowStep = false;
  #isStopped = false;
  /** @type {Set<{ dueAt: number }>} */
  #openSteps = new Set();

  /** @param {import('./fleet.js').Fleet} fleet */
  constructor(fleet) {
    fleet.defer(() => (this.#isStopped = true));
    for (const { api } of fleet.cluster.gateways) this.#watch(fleet.service.at(api));
  }

  get hasStalled() {
    return this.#hasSlowStep || [...this.#openSteps].some(({ dueAt }) => performance.now() >= dueAt);
  }

  reset() {
    this.#hasSlowStep = false;
  }

  /**
   * @param {() => Promise<unknown>} run
   * @param {number} [plannedMs] length of its deliberate waits
   */
  async time(run, plannedMs = 0) {
    const step = { dueAt: performance.now() + plannedMs + STALL_MS };
    this.#openSteps.add(step);
    await run();

    this.#openSteps.delete(step);
    this.#hasSlowStep ||= performance.now() >= step.dueAt;
  }

  /** @param {() => Promise<unknown>} ask */
  probe(ask) {
    return this.time(() => Promise.all([ask(), sleep(PAUSE_MS)]));
  }

  /** @param {import('../../harness/service.js').Service} service */
  async #watch(service) {
    while (!this.#isStopped) await this.probe(() => service.attempt('GET', '/v1/users/nobody'));
  }
}
