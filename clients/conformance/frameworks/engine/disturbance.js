/** Faults of the cluster during a random script. */
import { setTimeout as sleep } from 'node:timers/promises';
import { PATIENCE_MS, eventually, later, scaled } from '../../harness/time.js';

/**
 * @import { Cluster } from '../../harness/cluster.js'
 * @typedef {<T>(cluster: Cluster, turn: number, volley: () => Promise<T>) => Promise<T>} Strike
 *   changes the cluster, and runs a volley. `turn` counts the volleys of a script from 0
 * @typedef {object} ClusterFault
 * @property {Strike} strike
 * @property {number} questionMs timeout of the questions of a volley
 * @property {boolean} [failsQuestions] whether the manual allows a question to fail
 */

/** Pauses of a carrier: short, near the timeout of a push, and beyond a change of the carrier. */
const PAUSES_MS = [700, 1900, 3500];

/** Turn at which the lost nodes start again. */
const RETURN_TURN = 3;

/** Interval at which a barrier is sent again. */
const REPEAT_MS = scaled(300);

/** Timeout of a question that must succeed. It ends before its step does, to show its answers. */
const AMPLE_MS = PATIENCE_MS / 3;

/** @type {Record<string, ClusterFault>} */
export const CLUSTER_FAULTS = {
  'lost-majority': { strike: loseMajority, questionMs: AMPLE_MS },
  'killed-leader': { strike: killLeader, questionMs: AMPLE_MS },
  'paused-carrier': { strike: pauseCarrier, questionMs: Math.max(...PAUSES_MS) + scaled(500), failsQuestions: true },
};

/** Course of a fault in one script. Without a fault it changes nothing. */
export class Disturbance {
  #cluster;
  #fault;
  #turns = 0;

  /**
   * @param {Cluster} cluster
   * @param {ClusterFault} [fault]
   */
  constructor(cluster, fault) {
    this.#cluster = cluster;
    this.#fault = fault;
    this.questionMs = fault?.questionMs ?? AMPLE_MS;
  }

  /**
   * Runs a volley: a step in which all servers send and ask at once, and no room changes.
   * @template T
   * @param {() => Promise<T>} volley
   */
  during(volley) {
    return this.#fault ? this.#fault.strike(this.#cluster, this.#turns++, volley) : volley();
  }

  /**
   * Waits for the arrival of a barrier, which a fault can lose.
   * @param {Promise<unknown>} arrival
   * @param {() => Promise<unknown>} sendAgain
   */
  async awaitBarrier(arrival, sendAgain) {
    const arrived = later(arrival.then(() => true));
    while (this.#fault && !(await Promise.race([arrived, sleep(REPEAT_MS, false)]))) await sendAgain();
    await arrived;
  }
}

/**
 * Kills each leader in turn. The steps after the volley meet the election, too.
 * @type {Strike}
 */
async function killLeader(cluster, _, volley) {
  await cluster.heal();
  const leader = await eventually('the cluster has a leader', async () => {
    const { leader } = await cluster.service.get('/v1/cluster');
    return cluster.nodes[leader - 1];
  });

  await leader.process.kill();
  return volley();
}

/**
 * Keeps two of three nodes away for most of the script.
 * @type {Strike}
 */
async function loseMajority(cluster, turn, volley) {
  if (turn === 0) await Promise.all(cluster.nodes.slice(1).map(({ process }) => process.kill()));
  if (turn !== RETURN_TURN) return volley();

  const [result] = await Promise.all([volley(), cluster.heal()]);
  return result;
}

/**
 * Pauses a carrier only during the volley. A lost change of a room would alter all later steps.
 * @type {Strike}
 */
async function pauseCarrier(cluster, turn, volley) {
  const carrier = await eventually('a server has a carrier', async () => {
    /** @type {{ gateways: { carrier?: string }[] }} */
    const { gateways } = await cluster.service.get('/v1/gateways');
    const carriers = gateways.flatMap(({ carrier }) => carrier ?? []);
    return carriers[turn % carriers.length];
  });
  const { process } = cluster.gateway(carrier);

  await process.freeze();
  const result = later(volley());
  await sleep(PAUSES_MS[turn % PAUSES_MS.length]);
  await cluster.heal();
  return result;
}
