/** List of the experiments, the oldest first, and the facts from which their accounts are made. */

import { byId, create, duration, setText } from './element.js';
import { accountOf } from './experiments.js';

/** @import { Arrival } from './chat.js' */
/** @import { Account, Facts } from './experiments.js' */
/** @import { Action, Item } from './live.js' */
/** @import { Message } from './traffic.js' */

/** Experiments on the page. Older ones are removed. */
const EXPERIMENTS_MAX = 20;

/** Connections of the chats that are remembered. */
const ARRIVALS_MAX = 100;

/** Time after which the account of an experiment is final, in milliseconds. */
const OPEN_FOR = 120_000;

/** Time for which facts are remembered, in milliseconds. An account also needs earlier ones. */
const REMEMBERED_FOR = OPEN_FOR + 30_000;

/**
 * Adds a fact to a list in the order of moments, and drops the old ones.
 * @template {Item} Fact
 * @param {Fact[]} facts
 * @param {Fact} fact
 */
function withFact(facts, fact) {
  return [...facts.filter(({ at }) => at > fact.at - REMEMBERED_FOR), fact].sort((a, b) => a.at - b.at);
}

class Experiment {
  /** @type {Account | undefined} */
  account;
  #title = create('h3');
  #list = create('ol');
  element = create('section', {}, this.#title, this.#list);

  /** @param {Action} action */
  constructor(action) {
    this.action = action;
  }

  /** Changes only what differs, so that a screen reader repeats nothing. @param {Facts} facts */
  draw(facts) {
    this.account = accountOf(this.action, facts);
    const { cause, effects, messages } = this.account;
    const lines = effects.map(({ at, text }) => [duration(at - this.action.at), text]);
    if (messages) lines.push(['', messages]);

    setText(this.#title, cause);
    while (this.#list.children.length > lines.length) this.#list.lastElementChild?.remove();
    while (this.#list.children.length < lines.length) {
      this.#list.append(create('li', {}, create('b'), ' ', create('span')));
    }

    const texts = lines.flat();
    for (const [i, part] of [...this.#list.querySelectorAll('b, span')].entries()) setText(part, texts[i] ?? '');
  }
}

export class Story {
  /** Latest moment that the page has heard of. */
  now = 0;
  /** @type {Experiment[]} */
  #experiments = [];
  /** @type {Omit<Facts, 'actions' | 'messages'>} */
  #facts = { changes: [], processes: [], readings: [], arrivals: [] };
  #height = 0;

  /** @param {Item} item */
  note(item) {
    const facts = this.#facts;
    this.now = Math.max(this.now, item.at);

    if (item.type === 'action') this.#begin(item);
    else if (item.type === 'processes') facts.processes = withFact(facts.processes, item);
    else if (item.type === 'directory') facts.readings = withFact(facts.readings, item);
    else facts.changes = withFact(facts.changes, item);
  }

  /** @param {Arrival} arrival */
  arrived(arrival) {
    this.#facts.arrivals = [...this.#facts.arrivals.slice(1 - ARRIVALS_MAX), arrival];
  }

  /** Entries of the gateway that has failed last. */
  get removal() {
    return this.#experiments.findLast(({ account }) => account?.removal)?.account?.removal;
  }

  /** @param {Message[]} messages */
  draw(messages) {
    const facts = { ...this.#facts, actions: this.#experiments.map(({ action }) => action), messages };
    for (const experiment of this.#experiments) {
      if (!experiment.account || this.now < experiment.action.at + OPEN_FOR) experiment.draw(facts);
    }

    const story = byId('story');
    if (story.scrollHeight !== this.#height) {
      this.#height = story.scrollHeight;
      story.scrollTop = this.#height;
    }
  }

  /** @param {Action} action */
  #begin(action) {
    const all = [...this.#experiments, new Experiment(action)].sort((a, b) => a.action.at - b.action.at);
    this.#experiments = all.slice(-EXPERIMENTS_MAX);
    byId('story').replaceChildren(...this.#experiments.map(({ element }) => element));
    this.#height = 0;
  }
}
