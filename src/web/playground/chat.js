/** Chat window of one user. The library alone finds a gateway after a failure. */

import { byId, create, duration, messageOf, nameOf, setState, setText } from './element.js';
import { confirmedBy, DEVICE, send } from './live.js';
import { Switchboard } from './switchboard.js';

/** @import { Delivery } from './live.js' */
/** @import { Outcome } from './traffic.js' */

/**
 * @typedef {object} Arrival new connection of a chat, as the library reports it
 * @property {string} user
 * @property {string} connection
 * @property {string} gateway
 * @property {number} revision
 * @property {string | undefined} former gateway of the connection before
 * @property {boolean} missed whether the library says that pushes may be missing
 * @property {boolean} isByPage whether the page has asked for this connection
 *
 * @typedef {object} ChatEvents
 * @property {(arrival: Arrival) => void} connected
 * @property {(number: number) => void} received called for each numbered message
 */

/** Topic whose subscribers see each other. */
const LOBBY = 'lobby';

/**
 * Options of the library. The short heartbeat reveals a frozen gateway also while no messages flow,
 * a reloaded page is another device, and the policy of the page allows only WebSockets. A
 * real user of the same name has not seen the stored messages that arrive here.
 * @type {import('./switchboard.js').Options}
 */
const OPTIONS = { device: DEVICE, heartbeat: 1000, storage: null, transports: ['websocket'], inbox: { confirm: false } };

/** Messages in a window. Older ones are removed. */
const MESSAGES_MAX = 100;

/** Squares in the strip of numbered messages. */
const SQUARES = 108;

/** Rows of the strip, as in the style sheet. The strip moves on by whole columns. */
const ROWS = 3;

/**
 * Result of a message in words.
 * @param {Delivery} delivery
 * @param {string} name name of the receiver
 */
function result(delivery, name) {
  const { answer, asked, at } = delivery;
  const [gateway] = confirmedBy(delivery);
  if (gateway) return `delivered through ${gateway} in ${duration(at - asked)}${answer.stale ? ', stale' : ''}`;
  if (answer.outcome === 'accepted') return `waits for ${name} to resume`;

  if (!answer.error) return `${name} did not confirm it`;
  if (answer.error.code === 'offline') return `${name} is offline, as of revision ${String(answer.as_of_revision)}`;
  return `unknown: ${answer.error.message}`;
}

/**
 * Note about a new connection.
 * @param {Arrival} arrival
 */
function reconnection({ gateway, missed, isByPage }) {
  if (isByPage) return `Moved to ${gateway} by this page`;
  return missed ? `Reconnected to ${gateway}, with a possible gap` : `Resumed on ${gateway}, without a gap`;
}

export class Chat {
  /** Latest connection. @type {Arrival | undefined} */
  #latest;
  #isByPage = false;
  #status = create('span', { class: 'pill', role: 'status' }, 'connecting');
  #presence = create('p', { class: 'presence' });
  #log = create('div', { class: 'messages', role: 'log' });
  #squares = Array.from({ length: SQUARES }, () => create('i'));
  #count = create('small', { class: 'count' });
  #other;
  #client;

  /**
   * @param {string} user
   * @param {string} other user at the other end
   * @param {string[]} urls
   * @param {ChatEvents} events
   */
  constructor(user, other, urls, events) {
    this.user = user;
    this.#other = other;
    this.#draw(user);

    this.#client = new Switchboard(urls, { user, meta: { name: nameOf(user) }, ...OPTIONS });
    this.#followConnection(user, events.connected);
    this.#followPresence();
    this.#client.on('push', ({ event, data }) => {
      if (event !== 'chat') return;
      const { text, number } = /** @type {{ text?: string, number?: number }} */ (data);
      if (text) this.#add('theirs', text);
      else if (number) events.received(number);
    });
    this.#client.connect();
  }

  /** Current connection. */
  get connection() {
    return this.#client.state === 'connected' ? this.#latest : undefined;
  }

  /** Connects anew, at a gateway of the library's choice. Resolves also if that takes too long. */
  async reconnect() {
    this.#isByPage = true;
    this.#client.disconnect();
    this.#client.connect();
    await this.#client.ready().catch(() => undefined);
  }

  /** Sends a message to the other chat, and shows its result. @param {string} text */
  async say(text) {
    const note = create('small', {}, 'sending');
    this.#add('ours', text, note);

    try {
      const delivery = await send(this.#other, { text });
      setText(note, result(delivery, nameOf(this.#other)));
      note.classList.toggle('failed', !confirmedBy(delivery).length);
    } catch (error) {
      setText(note, messageOf(error));
      note.classList.add('failed');
    }
    this.#log.scrollTop = this.#log.scrollHeight;
  }

  /**
   * Shows the numbered messages to this user: their count, and a square for each of the latest.
   * @param {{ arrived: number, outcomes: Outcome[] }} numbered
   */
  drawNumbered({ arrived, outcomes }) {
    const first = Math.max(0, Math.ceil((outcomes.length - SQUARES) / ROWS) * ROWS);
    for (const [i, square] of this.#squares.entries()) {
      const outcome = outcomes[first + i] ?? '';
      if (square.className !== outcome) square.className = outcome;
    }
    setText(this.#count, `Numbered messages: ${String(arrived)} arrived`);
  }

  /** @param {string} user */
  #draw(user) {
    const input = create('input', {
      'aria-label': `Message from ${nameOf(user)}`,
      placeholder: `Write to ${nameOf(this.#other)}`,
      maxlength: '1000',
      autocomplete: 'off',
    });
    const form = create('form', {}, input, create('button', {}, 'Send'));
    form.addEventListener('submit', (event) => {
      event.preventDefault();
      const text = input.value.trim();
      if (text) void this.say(text);
      input.value = '';
    });

    this.#log.setAttribute('aria-label', `Messages of ${nameOf(user)}`);
    new ResizeObserver(() => (this.#log.scrollTop = this.#log.scrollHeight)).observe(this.#log);

    const title = create('h2', { id: `${user}-title` }, `${nameOf(user)}’s chat`);
    const header = create('header', {}, title, this.#status);
    const strip = create('div', { class: 'strip' }, ...this.#squares);
    const numbered = create('div', {}, this.#count, strip);
    byId(user).replaceChildren(header, numbered, this.#log, create('div', {}, this.#presence, form));
  }

  /**
   * @param {string} user
   * @param {ChatEvents['connected']} connected
   */
  #followConnection(user, connected) {
    this.#client.on('connected', ({ connection, gateway, revision, missed }) => {
      const former = this.#latest?.gateway;
      this.#latest = { user, connection, gateway, revision, former, missed, isByPage: this.#isByPage };
      this.#isByPage = false;

      setState(this.#status, 'connected', `on ${gateway}`);
      if (former && !(this.#latest.isByPage && former === gateway)) this.#add('event', reconnection(this.#latest));
      connected(this.#latest);
    });
    this.#client.on('connecting', () => {
      setState(this.#status, 'connecting', this.#latest ? 'reconnecting' : 'connecting');
    });
    this.#client.on('disconnected', ({ reason }) => {
      setState(this.#status, 'disconnected', reason);
    });
  }

  #followPresence() {
    const lobby = this.#client.subscribe(LOBBY, { presence: true });
    const show = () => {
      const isKnown = this.#client.state === 'connected' && lobby.members.size > 0;
      const isHere = isKnown && lobby.members.has(this.#other);
      setText(this.#presence, isKnown ? `${nameOf(this.#other)} is ${isHere ? 'online' : 'offline'}` : '');
      this.#presence.classList.toggle('here', isHere);
    };

    lobby.on('members', show);
    lobby.on('presence', show);
    this.#client.on('connecting', show);
    this.#client.on('connected', show);
  }

  /**
   * @param {'ours' | 'theirs' | 'event'} side
   * @param {string} text
   * @param {...Node} notes
   */
  #add(side, text, ...notes) {
    this.#log.append(create('div', { class: side }, create('p', {}, text), ...notes));
    if (this.#log.children.length > MESSAGES_MAX) this.#log.firstElementChild?.remove();
    this.#log.scrollTop = this.#log.scrollHeight;
  }
}
