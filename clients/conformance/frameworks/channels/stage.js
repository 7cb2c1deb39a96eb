/** Clients of one script, and its steps. */
import { python } from '../engine/commands.js';
import { Client } from './client.js';

/**
 * @import { Fleet } from '../engine/fleet.js'
 * @import { Transcript } from '../engine/transcript.js'
 */

export const EMITTER = python(new URL('emitter.py', import.meta.url));

export class Stage {
  /** Open clients. @type {Client[]} */
  clients = [];
  #fleet;
  #transcript;
  #barriers = 0;

  /**
   * @param {Fleet} fleet
   * @param {Transcript} [transcript]
   */
  constructor(fleet, transcript) {
    this.#fleet = fleet;
    this.#transcript = transcript;
    fleet.defer(() => Promise.all(this.clients.map((client) => client.close())));
  }

  /**
   * @param {number} server index
   * @param {Omit<import('./client.js').Options, 'name'>} [options]
   */
  async open(server, options) {
    const { servers } = this.#fleet;
    const name = this.#fleet.name('client');
    const client = await Client.open(servers[server] ?? servers[0], { name, ...options });
    client.onMissed = () => void this.#fleet.missed++;
    this.clients.push(client);
    return client;
  }

  /**
   * Opens one client at each server. The first has a user, and the last a blocking consumer.
   * @param {string[]} [groups]
   * @returns {Promise<[Client, Client, Client]>}
   */
  async trio(groups) {
    return [
      await this.open(0, { groups, user: this.#fleet.name('user') }),
      await this.open(1, { groups }),
      await this.open(2, { groups, kind: 'blocking' }),
    ];
  }

  /** @param {Client} client */
  async close(client) {
    this.clients = this.clients.filter((other) => other !== client);
    await client.close();
  }

  /**
   * Lets one consumer perform operations, and notes their results and what every client got.
   * @param {string} label
   * @param {Client} actor
   * @param {unknown[][]} steps
   */
  async act(label, actor, ...steps) {
    const results = [];
    for (const step of steps) results.push(await actor.perform(...step));
    await this.#passBarrier(actor);
    this.#note(label, results);
  }

  /**
   * Lets all consumers perform their operations at once, and notes like `act`.
   * @param {[actor: Client, step: unknown[]][]} orders
   */
  async volley(orders) {
    const results = await this.#fleet.disturbance.during(() =>
      Promise.all(orders.map(([actor, step]) => actor.perform(...step))),
    );

    for (const actor of this.clients) await this.#passBarrier(actor);
    // Messages of different senders have no order.
    for (const { inbox } of this.clients) inbox.messages.sort();
    this.#note('volley', results);
  }

  /**
   * Like `act`, in a process without sockets.
   * @param {string} label
   * @param {unknown[][]} steps
   */
  async emit(label, ...steps) {
    const output = await this.#fleet.run(EMITTER, { STEPS: JSON.stringify([...steps, this.#barrier()]) });
    await this.#arrivalOfBarrier();
    this.#note(label, JSON.parse(output.trim().split('\n').at(-1) ?? ''));
  }

  #barrier() {
    return ['barrier', ++this.#barriers, this.clients.map(({ channel }) => channel)];
  }

  /** @param {Client} actor */
  async #passBarrier(actor) {
    const barrier = this.#barrier();
    const send = () => actor.perform(...barrier);
    await send();
    await this.#fleet.disturbance.awaitBarrier(this.#arrivalOfBarrier(), send);
  }

  #arrivalOfBarrier() {
    return Promise.all(this.clients.map(({ inbox }) => inbox.barrier(this.#barriers)));
  }

  /**
   * @param {string} label
   * @param {unknown} results
   */
  #note(label, results) {
    const got = Object.fromEntries(this.clients.map(({ name, inbox, closed }) => [name, closed ?? inbox.take()]));
    this.#transcript?.note(label, { results, got });
  }
}
