/** Numbered messages to both chats, which show whether any is lost. */

import { byId, setText } from './element.js';
import { confirmedBy, send } from './live.js';

/** @import { Delivery } from './live.js' */

/** Pause between two messages to a user, in milliseconds. */
const PAUSE = 100;

/** Messages that are remembered one by one: those of three minutes or more. */
const MESSAGES_MAX = 4000;

/**
 * @typedef {object} Message
 * @property {string} user receiver
 * @property {boolean} hasArrived
 * @property {Delivery | null} [delivery] result for the sender; `null` if the service gave none
 *
 * @typedef {object} Tally
 * @property {number} arrived
 * @property {number} undelivered messages that have not arrived, as their sender was told
 * @property {number} lost messages that have not arrived, although their sender was told so
 *
 * @typedef {keyof Tally} Outcome
 */

/**
 * Outcome of a message; none while it is on its way. A client acknowledges a push after its
 * listeners, so a confirmed message has arrived before its result.
 * @param {Message} message
 * @returns {Outcome | undefined}
 */
function outcomeOf({ hasArrived, delivery }) {
  if (hasArrived) return 'arrived';
  if (delivery === undefined) return undefined;
  return delivery && confirmedBy(delivery).length ? 'lost' : 'undelivered';
}

/**
 * Counts messages.
 * @param {Message[]} messages
 * @param {Tally} [before] figures to add
 */
export function tally(messages, before) {
  const sum = { arrived: 0, undelivered: 0, lost: 0, ...before };
  for (const outcome of messages.map(outcomeOf)) {
    if (outcome) sum[outcome] += 1;
  }
  return sum;
}

export class Traffic {
  /** Latest messages by number. @type {Map<number, Message>} */
  #messages = new Map();
  /** Figures of older messages. */
  #forgotten = tally([]);
  /** Number of messages that have arrived at each user. @type {Map<string, number>} */
  #arrived = new Map();
  #number = 0;
  /** Message without a result for each receiver. @type {Map<string, Promise<void>>} */
  #sending = new Map();
  #isHeld = false;

  /** Sends to these users from now on, one message at a time to each. @param {string[]} users */
  start(users) {
    const talking = /** @type {HTMLInputElement} */ (byId('talking'));
    setInterval(() => {
      if (!talking.checked || document.hidden || this.#isHeld) return;
      for (const user of users) {
        if (!this.#sending.has(user)) this.#sending.set(user, this.#send(user));
      }
    }, PAUSE);
  }

  /** Runs a task while no message is on its way. @param {() => Promise<void>} task */
  async holdFor(task) {
    this.#isHeld = true;
    try {
      await Promise.all(this.#sending.values());
      await task();
    } finally {
      this.#isHeld = false;
    }
  }

  /** Notes the arrival of a message. @param {number} number */
  received(number) {
    const message = this.#messages.get(number);
    if (!message || message.hasArrived) return;
    message.hasArrived = true;
    this.#arrived.set(message.user, (this.#arrived.get(message.user) ?? 0) + 1);
  }

  get messages() {
    return [...this.#messages.values()];
  }

  /** Arrivals at a user, and the outcomes of the remembered messages. @param {string} user */
  sentTo(user) {
    const outcomes = this.messages.flatMap((message) => (message.user === user ? (outcomeOf(message) ?? []) : []));
    return { arrived: this.#arrived.get(user) ?? 0, outcomes };
  }

  /** Shows the totals. */
  draw() {
    for (const [name, count] of Object.entries(tally(this.messages, this.#forgotten))) {
      setText(byId(name), String(count));
      byId(name).classList.toggle('some', count > 0);
    }
  }

  /** @param {string} user */
  async #send(user) {
    /** @type {Message} */
    const message = { user, hasArrived: false };
    this.#number += 1;
    const number = this.#number;
    this.#messages.set(number, message);
    this.#forget(number - MESSAGES_MAX);

    message.delivery = await send(user, { number }).catch(() => null);
    this.#sending.delete(user);
  }

  /** @param {number} number */
  #forget(number) {
    const message = this.#messages.get(number);
    if (message) this.#forgotten = tally([message], this.#forgotten);
    this.#messages.delete(number);
  }
}
