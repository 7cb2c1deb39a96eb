/** Chat window of one user. */

import { byId, create, duration, setText } from './element.js';
import { send } from './live.js';
import { Switchboard } from './switchboard.js';

/** Users of the two chats. */
export const USERS = /** @type {const} */ (['alice', 'bob']);

/** Topic whose subscribers see each other. */
const LOBBY = 'lobby';

/** Messages in a window. Older ones are removed. */
const MESSAGES_MAX = 100;

/** Name of a user for people. @param {string} user */
export function nameOf(user) {
  return user.charAt(0).toUpperCase() + user.slice(1);
}

export class Chat {
  /** Gateway of the connection; empty without one. */
  gateway = '';
  #number = 0;

  /**
   * @param {string} user
   * @param {string} other user at the other end
   * @param {string[]} urls
   * @param {(url: string) => string} choose returns a better gateway than the one that comes next
   * @param {(number: number) => void} received called for each message in the background
   */
  constructor(user, other, urls, choose, received) {
    this.user = user;
    this.other = other;
    this.status = create('span', { class: 'pill', role: 'status' }, 'connecting');
    this.log = create('div', { class: 'messages', role: 'log', 'aria-label': `Messages of ${nameOf(user)}` });
    this.presence = create('p', { class: 'presence' });
    const input = create('input', {
      'aria-label': `Message from ${nameOf(user)}`,
      placeholder: `Write to ${nameOf(other)}`,
      maxlength: '1000',
      autocomplete: 'off',
    });
    const form = create('form', {}, input, create('button', {}, 'Send'));
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      const text = input.value.trim();
      if (text) void this.#say(text);
      input.value = '';
    });
    const title = create('h2', { id: `${user}-title` }, nameOf(user));
    byId(user).replaceChildren(create('header', {}, title, this.status), this.presence, this.log, form);

    const options = { user, meta: { name: nameOf(user) }, minReconnectDelay: 200 };
    const Socket = class extends WebSocket {
      /**
       * @param {string} url
       * @param {string | string[]} [protocols]
       */
      constructor(url, protocols) {
        super(choose(url), protocols);
      }
    };
    this.client = new Switchboard(urls, { ...options, WebSocket: Socket });
    this.client.on('connected', ({ gateway }) => {
      this.gateway = gateway;
      this.#show('connected', `on ${gateway}`);
    });
    this.client.on('connecting', () => {
      this.gateway = '';
      setText(this.presence, `${nameOf(other)}: unknown without a connection`);
      this.presence.classList.remove('here');
      this.#show('connecting', 'reconnecting');
    });
    this.client.on('disconnected', ({ reason }) => {
      this.gateway = '';
      this.#show('disconnected', reason);
    });
    this.client.on('push', ({ event, data }) => {
      if (event !== 'chat') return;
      const { from, text, number } = /** @type {{ from: string, text: string, number: number }} */ (data);
      if (text) this.#add('theirs', text, nameOf(from));
      else received(number);
    });
    const lobby = this.client.subscribe(LOBBY, { presence: true });
    lobby.on('presence', () => {
      const isHere = [...lobby.presence.values()].some((member) => member.user === other);
      setText(this.presence, `${nameOf(other)} is ${isHere ? 'online' : 'offline'}`);
      this.presence.classList.toggle('here', isHere);
    });
    this.client.connect();
  }

  /** Leaves the gateway, and connects to another one. */
  reconnect() {
    this.client.disconnect();
    this.client.connect();
  }

  /** @param {string} text */
  async #say(text) {
    const result = this.#add('ours', text, 'sending');
    this.#number += 1;
    try {
      const { outcome, gateways, revision, why, ms } = await send({
        from: this.user,
        to: this.other,
        text,
        number: this.#number,
      });
      const names = [...new Set(gateways)].join(' and ');
      if (outcome === 'delivered' || outcome === 'partial') {
        setText(result, `delivered through ${names} in ${duration(ms)}`);
        return;
      }
      const offline = `${nameOf(this.other)} is offline: a fact at revision ${String(revision)}`;
      setText(result, outcome === 'offline' ? offline : (why ?? `${names} did not confirm it`));
      result.classList.add('failed');
    } catch (error) {
      setText(result, error instanceof Error ? error.message : String(error));
      result.classList.add('failed');
    }
  }

  /**
   * Adds a message, and returns the element of its note.
   * @param {'ours' | 'theirs'} side
   * @param {string} text
   * @param {string} note
   */
  #add(side, text, note) {
    const small = create('small', {}, note);
    this.log.append(create('div', { class: side }, create('p', {}, text), small));
    if (this.log.children.length > MESSAGES_MAX) this.log.firstElementChild?.remove();
    this.log.scrollTop = this.log.scrollHeight;
    return small;
  }

  /**
   * @param {string} state
   * @param {string} text
   */
  #show(state, text) {
    this.status.dataset['state'] = state;
    setText(this.status, text);
  }
}
