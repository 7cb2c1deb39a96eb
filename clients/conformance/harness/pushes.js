/**
 * Pushes of one case, judged by the promise of delivery: a push reaches each of its receivers once,
 * and nobody else. If it fails, as on a stalled machine, a receiver without it gets `missed`. The
 * pushes of one worker arrive in their order.
 */
import assert from 'node:assert/strict';
import { Client } from './client.js';
import { eventually, later, show } from './time.js';

/**
 * @import { Service } from './service.js'
 * @typedef {Service | Client} Sender a client sends through the library of its worker
 * @typedef {{ user?: string, connection?: string, topic?: string, topics?: string[],
 *   session?: string, all?: true }} Target
 * @typedef {{ data?: unknown, data_b64?: string, devices?: string[], except?: string[],
 *   key?: string }} Payload `devices`, `except` and the idempotency `key` are only for a service
 */

let pushCount = 0;

/** Push whose `event` is unique in the run. */
export class Push {
  number = ++pushCount;
  sentAt = performance.now();
  /** @type {number | undefined} */
  answeredAt;

  /**
   * Sends the push.
   * @param {string} event
   * @param {Sender} sender
   * @param {Target} target
   * @param {Client[]} receivers
   * @param {Payload} payload
   */
  constructor(event, sender, target, receivers, payload) {
    this.event = event;
    this.sender = sender;
    this.target = target;
    this.receivers = receivers;
    this.payload = payload;
    this.name = `the push ${event} of ${sender.name} to ${show(target)}`;
    this.outcome = later(
      sender.push(target, { event, ...payload }).finally(() => (this.answeredAt = performance.now())),
    );
  }

  /** @param {Client} client */
  frameAt(client) {
    const { data_b64 } = this.payload;
    if (data_b64 === undefined) return client.find(this.target.session ? 'message' : 'push', this.event);
    return client.all('binary').find((frame) => frame.at >= this.sentAt && frame.data_b64 === data_b64);
  }

  /** Waits until the promise is kept, and returns whether the outcome is `delivered`. */
  async settle(receivers = this.receivers) {
    const outcome = await this.outcome;
    assert(outcome !== 'offline', `${this.name} finds nobody`);
    // These outcomes tell the sender that the push may not have been sent to a receiver.
    if (outcome === 'unavailable' || outcome === 'stale') return false;
    const isDelivered = outcome === 'delivered';
    // No client is a receiver of a push to its session, so none is told of its loss.
    if (!isDelivered && this.target.session) return false;
    for (const client of receivers) {
      const what = `gets ${isDelivered ? '' : 'missed or '}${this.name}, whose outcome is ${outcome}`;
      await client.until(what, () => this.frameAt(client) ?? (!isDelivered && client.hasMissedSince(this.sentAt)));
    }
    return isDelivered;
  }
}

export class Pushes {
  /** @type {Map<string, Push>} */
  #sent = new Map();
  #uniqueName;

  /** @param {() => string} uniqueName */
  constructor(uniqueName) {
    this.#uniqueName = uniqueName;
  }

  /**
   * Starts one push.
   * @param {Sender} sender
   * @param {Target} target
   * @param {Client[]} receivers the only clients that may get it
   * @param {Payload} [payload]
   */
  send(sender, target, receivers, payload) {
    const event = this.#uniqueName();
    const data = payload && ('data' in payload || 'data_b64' in payload) ? {} : { data: event };
    const push = new Push(event, sender, target, receivers, { ...data, ...payload });
    this.#sent.set(event, push);
    return push;
  }

  /**
   * Pushes until the outcome is `delivered`, and waits until all receivers have that push.
   * @param {Sender} sender
   * @param {Target} target
   * @param {Client[]} receivers
   * @param {Payload} [payload]
   */
  deliver(sender, target, receivers, payload) {
    let outcome = '';
    return eventually(
      () => `a push of ${sender.name} to ${show(target)} is delivered; its outcome is ${outcome}`,
      async () => {
        const push = this.send(sender, target, receivers, payload);
        outcome = await push.outcome;
        return (await push.settle()) && push;
      },
    );
  }

  /**
   * Waits until pushes find a client that was not in the directory. The client must get `missed`
   * after the last push that did not find it, or it would load its state too early.
   * @param {Service} service
   * @param {Client} client
   * @param {Target[]} targets
   * @param {number} since time at which the client was not in the directory
   */
  async recover(service, client, targets, since) {
    let lostAt = since;
    const reach = (/** @type {Target} */ target) =>
      eventually(`a push to ${show(target)} finds ${client.name}`, async () => {
        assert(!client.closure, `${client.name} is closed with ${show(client.closure)}`);
        const push = this.send(service, target, [client]);
        const outcome = await push.outcome;
        if (outcome === 'offline') lostAt = Math.max(lostAt, push.sentAt);
        return outcome === 'delivered' && push.settle();
      });
    await Promise.all(targets.map(reach));
    await client.until('gets missed after the last push that did not find it', () => client.hasMissedSince(lostAt));
  }

  /**
   * Checks all that a client has got: only its own pushes, once each, as they were sent, and
   * none after a later one of its sender.
   * @param {Client} client
   */
  audit(client) {
    assert.deepEqual(client.all('malformed'), [], `${client.name} gets text that is not JSON`);
    const seen = new Set();
    /** @type {Map<Sender, Push>} */
    const latest = new Map();

    for (const { type, event, topic, data } of client.frames) {
      if (type !== 'push' && type !== 'message') continue;
      assert(typeof event === 'string', `${client.name} gets a push without its event`);
      const push = this.#sent.get(event);
      // A failed broadcast of an earlier case may arrive late.
      if (!push) continue;
      assert(push.receivers.includes(client), `${client.name} gets ${push.name}, which is not for this client`);
      assert(!seen.has(event), `${client.name} gets ${push.name} twice`);
      seen.add(event);
      assert.deepEqual(data ?? null, push.payload.data, `${client.name} gets ${push.name} with the data ${show(data)}`);
      const topics = push.target.topics ?? [push.target.topic];
      assert(topics.includes(topic || undefined), `${client.name} gets ${push.name} with the topic ${show(topic)}`);

      // The concurrent requests of a service have no order.
      const former = latest.get(push.sender);
      assert(!former || former.number < push.number, `${client.name} gets ${push.name} after ${former?.name}`);
      if (push.sender instanceof Client) latest.set(push.sender, push);
    }
  }
}
