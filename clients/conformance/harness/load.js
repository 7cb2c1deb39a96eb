/** Steady pushes to the users and rooms of two workers, from a service and from each other. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from './client.js';
import { eventually, show } from './time.js';

/**
 * @import { Push, Sender, Target } from './pushes.js'
 * @import { Trial } from './trial.js'
 * @typedef {{ sender: Sender, target: Target, receiver: Client, pushes: Push[] }} Lane
 *   Each lane has its own receiver, so that `missed` of one lane excuses no loss in another
 */

/** Pause of a lane after a push. It grows with the time of that push, to spare a slow cluster. */
const PAUSE = { factor: 4, minMs: 75, maxMs: 1000 };

/** Time after which the cluster may take a worker for stalled, less a margin. */
const STALL_MS = 450;

export class Load {
  #trial;
  #lanes;
  #isFinished = false;
  /** Time of the latest end of a gateway. */
  #gatewayEndedAt = 0;

  /**
   * Connects the clients, and returns when pushes arrive.
   * @param {Trial} trial
   */
  static async start(trial) {
    const { service } = trial;
    // Two servers that start at once would share their build.
    await trial.testbed.server('pool');
    /** @type {Lane[]} */
    const lanes = [];
    for (const [role, other] of /** @type {const} */ ([
      ['single', 'pool'],
      ['pool', 'single'],
    ])) {
      const [sender, first, second, member] = await Promise.all([
        trial.connect(other),
        trial.connect(role),
        trial.connect(role),
        trial.connect(role),
      ]);
      const topic = trial.name('room');
      await member.join(topic);
      lanes.push(
        { sender: service, target: { user: first.user }, receiver: first, pushes: [] },
        { sender, target: { user: second.user }, receiver: second, pushes: [] },
        { sender: service, target: { topic }, receiver: member, pushes: [] },
      );
    }
    const load = new Load(trial, lanes);
    await load.flows();
    return load;
  }

  /**
   * @param {Trial} trial
   * @param {Lane[]} lanes
   */
  constructor(trial, lanes) {
    this.#trial = trial;
    this.#lanes = lanes;
    this.receivers = lanes.map(({ receiver }) => receiver);
    for (const lane of lanes) this.#run(lane);
  }

  /** Sends a further push in each lane, so that a fault meets pushes on their way. */
  step() {
    for (const lane of this.#lanes) this.#send(lane);
  }

  /** Waits until each lane has brought two pushes that were sent after this call. */
  async flows() {
    const since = performance.now();
    for (const { receiver, pushes } of this.#lanes) {
      const arrivals = () => pushes.filter((push) => push.sentAt >= since && push.frameAt(receiver));
      await receiver.until('gets pushes of the load', () => arrivals().length >= 2);
    }
  }

  /** A gateway that ends drops the notices for pushes that have failed there. */
  noteEndOfGateway() {
    this.#gatewayEndedAt = performance.now();
  }

  /**
   * Stops the load, and checks that nobody was offline, and nothing was lost without `missed`.
   * @returns {Promise<string | undefined>} a push that failed or was slow, which may cause `missed`
   */
  async finish() {
    await this.flows();
    this.#isFinished = true;
    for (const receiver of this.receivers) await this.#assertStayed(receiver);
    let trouble;
    for (const { sender, pushes } of this.#lanes) {
      for (const push of pushes) {
        const outcome = await push.outcome;
        const tookMs = Math.round((push.answeredAt ?? Infinity) - push.sentAt);
        if (outcome !== 'delivered' || tookMs >= STALL_MS) trouble ??= `a push was ${outcome} after ${tookMs} ms`;
        const mayLackNotice = sender instanceof Client && push.sentAt < this.#gatewayEndedAt;
        if (!mayLackNotice || outcome === 'delivered' || outcome === 'offline') await push.settle();
      }
    }
    for (const { sender, target, receiver } of this.#lanes)
      await this.#trial.pushes.deliver(sender, target, [receiver]);
    return trouble;
  }

  /** @param {Lane} lane */
  async #run(lane) {
    while (!this.#isFinished && !this.#trial.signal.aborted) {
      const push = this.#send(lane);
      // `finish` reports a failure.
      await push.outcome.catch(() => {});
      await sleep(Math.min(Math.max(PAUSE.factor * (performance.now() - push.sentAt), PAUSE.minMs), PAUSE.maxMs));
    }
  }

  /** @param {Lane} lane */
  #send({ sender, target, receiver, pushes }) {
    const push = this.#trial.pushes.send(sender, target, [receiver]);
    pushes.push(push);
    return push;
  }

  /** @param {Client} client */
  async #assertStayed(client) {
    const { service } = this.#trial;
    const events = await eventually(`${client.name} has a history`, async () => {
      const history = await service.history(client.user);
      return history.some(({ type }) => type === 'user.online') && history;
    });
    const ends = events.filter(({ type }) => type === 'user.offline' || type === 'connection.closed');
    assert(ends.length === 0, `${client.name} was offline: ${show(ends)}`);
    const ids = (await service.connections(client.user)).map(({ id }) => id);
    assert.deepEqual(ids, [client.connection], `${client.name} has the connections ${show(ids)}`);
  }
}
