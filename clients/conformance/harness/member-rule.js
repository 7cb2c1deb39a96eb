/** Member rule of one trial, for topics that no other trial has, and the events of those topics. */
import { becomes, eventually } from './time.js';

/**
 * @import { Client } from './client.js'
 * @import { Service } from './service.js'
 * @import { Trial } from './trial.js'
 */

const TYPES = 'member.joined,member.left,topic.occupied,topic.vacated';

export class MemberRule {
  #trial;
  #service;
  #name;
  /** @type {Awaited<ReturnType<Service['watch']>>} */
  #events = [];

  /**
   * Starts the watch of a rule that is not set yet. The rule ends with the trial.
   * @param {Trial} trial
   * @param {Service} [service]
   */
  static async watch(trial, service = trial.service) {
    const rule = new MemberRule(trial, service);
    const { revision } = await service.get('/v1/users/nobody');
    rule.#events = await service.watch(`from_revision=${revision}&types=${TYPES}&topic=${rule.topic('*')}`, trial.signal);

    trial.defer(() => rule.remove([]));
    return rule;
  }

  /**
   * @param {Trial} trial
   * @param {Service} service
   */
  constructor(trial, service) {
    this.#trial = trial;
    this.#service = service;
    this.#name = trial.name('rule');
  }

  /** @param {string} suffix */
  topic(suffix) {
    return `${this.#name}:${suffix}`;
  }

  /**
   * Sets the rule, and brings it to the workers of these clients.
   * @param {Client[]} clients
   * @param {{ suffixes?: string[], graceMs?: number }} [options]
   */
  async set(clients, { suffixes = ['*'], graceMs = 0 } = {}) {
    const topics = suffixes.map((suffix) => this.topic(suffix));
    const isSet = async () => {
      /** @type {{ rules: { topics: string[] }[] }} */
      const { rules } = await this.#service.get('/v1/member-rules');
      return rules.some((rule) => topics.every((topic) => rule.topics.includes(topic)));
    };

    // The response waits for the reports of the workers.
    await Promise.all([
      this.#service.request('PUT', `/v1/member-rules/${this.#name}`, { topics, grace_ms: graceMs }),
      eventually(`the directory has ${this.#name}`, isSet).then(() => this.#spread(clients)),
    ]);
  }

  /** @param {Client[]} clients whose workers learn of the removal at once */
  async remove(clients) {
    await this.#service.request('DELETE', `/v1/member-rules/${this.#name}`, undefined, 404);
    if (clients.length > 0) await this.#spread(clients);
  }

  /**
   * Waits until a topic has had exactly these events.
   * @param {string} topic
   * @param {string[]} expected such as `occupied` and `joined alice`
   */
  hasEvents(topic, expected) {
    const events = () =>
      this.#events
        .filter((event) => event.topic === topic)
        .map(({ type, user }) => [type.split('.')[1], user].filter(Boolean).join(' '));
    return becomes(`the list of events of ${topic}`, events, expected);
  }

  /**
   * Makes workers send a request, because an idle one learns of rules only at its next renewal.
   * @param {Client[]} clients
   */
  async #spread(clients) {
    // After a linearizable read, a gateway has the rules.
    for (const { api } of this.#trial.cluster.gateways) await this.#service.at(api).get('/v1/users/nobody');
    for (const client of clients) await client.join(this.#trial.name('uncovered'));
  }
}
