/** Cards of the gateways, with their buttons. */

import { byId, create, setText } from './element.js';
import { act } from './live.js';

/** @import { ActionName, Gateway, State } from './live.js' */

/** @type {[ActionName, string, string][]} */
const BUTTONS = [
  ['kill', 'Kill', 'End the process as a crash does: kill -9'],
  ['freeze', 'Freeze', 'Stop the process without closing its sockets: kill -STOP'],
  ['drain', 'Drain', 'Ask all clients to move to other gateways'],
  ['start', 'Start', 'Start the process again, wake it up, or end the drain'],
];

/** Condition of a gateway in one word. @param {Gateway} gateway */
function condition({ state, session, accepts }) {
  if (state === 'ended') return 'killed';
  if (state === 'frozen') return 'frozen';
  if (session?.draining) return 'drained';
  return accepts ? 'running' : 'starting';
}

class Card {
  #condition = '';

  /**
   * @param {string} id
   * @param {(why: string) => void} failed
   */
  constructor(id, failed) {
    this.status = create('span', { class: 'pill' });
    this.process = create('p');
    this.lease = create('meter', { min: '0', 'aria-label': `Lease of ${id}` });
    this.buttons = BUTTONS.map(([action, label, title]) => {
      const button = create('button', { title, 'data-action': action }, label, create('span', { class: 'hidden' }, ` ${id}`));
      button.addEventListener('click', () => {
        if (button.getAttribute('aria-disabled') === 'true') return;
        act(id, action).catch((/** @type {unknown} */ error) => {
          failed(`${id}: ${error instanceof Error ? error.message : String(error)}`);
        });
      });
      return button;
    });
    const title = create('h3', {}, id);
    this.element = create('article', { id: `gateway-${id}` }, create('header', {}, title, this.status));
    this.element.append(this.process, this.lease, create('div', { class: 'buttons' }, ...this.buttons));
  }

  /**
   * @param {Gateway} gateway
   * @param {number} lease
   */
  show(gateway, lease) {
    const now = condition(gateway);
    const { pid, session } = gateway;
    const left = session?.lease_remaining_ms ?? 0;
    setText(this.process, session ? `Process ${String(pid)} · lease for ${(left / 1000).toFixed(1)} s` : 'Not in the directory');
    this.lease.max = lease;
    this.lease.value = left;
    if (now === this.#condition) return;
    this.#condition = now;
    this.status.dataset['state'] = now;
    setText(this.status, now);
    for (const button of this.buttons) {
      const isStart = button.dataset['action'] === 'start';
      // A button that really is disabled would lose the focus of the keyboard.
      button.setAttribute('aria-disabled', String(isStart === (now === 'running' || now === 'starting')));
    }
  }
}

export class Gateways {
  /** @type {Map<string, Card>} */
  #cards = new Map();

  /** @param {(why: string) => void} failed shows why a button had no effect */
  constructor(failed) {
    this.failed = failed;
  }

  /** @param {State} state */
  show({ gateways, lease_ms: lease }) {
    for (const gateway of gateways) {
      let card = this.#cards.get(gateway.id);
      if (!card) {
        card = new Card(gateway.id, this.failed);
        this.#cards.set(gateway.id, card);
        byId('gateways').append(card.element);
      }
      card.show(gateway, lease);
    }
  }
}
