/** Steady pushes to the users and rooms of two workers, from a service and from each other. */
import assert from 'node:assert/strict';
import { Client } from './client.js';
import { eventually, show } from './time.js';

/**
 * @import { Push, Sender, Target } from './pushes.js'
 * @import { Trial } from './trial.js'
 * @typedef {{ sender: Sender, target: Target, receiver: Client, pushes: Push[] }} Lane
 *   Each lane has its own receiver, so that `missed` of one lane excuses no loss in another
 */

const INTERVAL_MS = 100;

/** Pushes of a lane without an outcome. At this number the lane waits. */
const OPEN_MAX = 5;

/** Time after which the cluster may take a worker for stalled, less a margin. */
const STALL_MS = 450;

export class Load {
  #trial;
  #lanes;
  #timer;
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
    this.#timer = setInterval(() => this.step(), INTERVAL_MS);
    trial.signal.addEventListener('abort', () => clearInterval(this.#timer));
  }

  /** Sends one push in each lane. */
  step() {
    for (const { sender, target, receiver, pushes } of this.#lanes) {
      if (pushes.filter((push) => !push.answeredAt).length >= OPEN_MAX) continue;
      pushes.push(this.#trial.pushes.send(sender, target, [receiver]));
    }
  }

  /** Waits until each lane has brought three pushes that were sent after this call. */
  async flows() {
    const since = performance.now();
    for (const { receiver, pushes } of this.#lanes) {
      const arrivals = () => pushes.filter((push) => push.sentAt >= since && push.frameAt(receiver));
      await receiver.until('gets pushes of the load', () => arrivals().length >= 3);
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
    clearInterval(this.#timer);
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

  /** @param {Client} client */
  async #assertStayed(client) {
    const { service } = this.#trial;
    const events = await eventually(`${client.name} has a history`, async () => {
      const history = await service.history(client.user);
      return history.some(({ type }) => type === 'user.online') && history;
    });
    const ends = events.filter(({ type }) => type === 'user.offline' || type === 'connection.closed');
    assert.deepEqual(ends, [], `${client.name} was offline: ${show(ends)}`);
    const ids = (await service.connections(client.user)).map(({ id }) => id);
    assert.deepEqual(ids, [client.connection], `${client.name} has the connections ${show(ids)}`);
  }
}
