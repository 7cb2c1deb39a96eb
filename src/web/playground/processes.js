/** Cards of the gateways and directory nodes, with their buttons. */

import { byId, create, messageOf, setState, setText } from './element.js';
import { act } from './live.js';

/** @import { ActionName, Contents, Process, Processes, Role, Session } from './live.js' */

/** @type {Record<ActionName, { label: string, title: string }>} */
const BUTTONS = {
  kill: { label: 'Kill', title: 'End the process as a crash does: kill -9' },
  freeze: { label: 'Freeze', title: 'Stop the process without closing its sockets: kill -STOP' },
  drain: { label: 'Drain', title: 'Ask all clients to move to other gateways' },
  start: { label: 'Start', title: 'Start the process again, wake it up, or end the drain' },
};

/** @type {Record<Role, ActionName[]>} */
const ACTIONS = { gateways: ['kill', 'freeze', 'drain', 'start'], nodes: ['kill', 'start'] };

/** Buttons that work in a condition; only Kill in all others. @type {Record<string, ActionName[]>} */
const ENABLED = {
  running: ['kill', 'freeze', 'drain'],
  killed: ['start'],
  frozen: ['kill', 'start'],
  drained: ['kill', 'start'],
};

/** @param {Processes} processes */
function hasMajority({ nodes }) {
  return nodes.filter(({ state }) => state === 'running').length * 2 > nodes.length;
}

/**
 * @param {Process} gateway
 * @param {boolean} isDrained
 * @param {Processes} processes
 */
function gatewayCondition({ state, is_ready: isReady }, isDrained, processes) {
  if (state !== 'running') return state === 'ended' ? 'killed' : state;
  if (!hasMajority(processes)) return 'no new clients';
  if (isDrained) return 'drained';
  return isReady ? 'running' : 'not ready';
}

/**
 * @param {Process} node
 * @param {Processes} processes
 */
function nodeCondition({ id, state, is_ready: isReady }, processes) {
  if (state === 'ended') return 'killed';
  if (!hasMajority(processes)) return 'no majority';
  if (!processes.leader) return 'electing';
  if (processes.leader === id) return 'leader';
  return isReady ? 'follower' : 'catching up';
}

/**
 * @param {Session | undefined} session
 * @param {Contents | null} contents
 */
function leaseText(session, contents) {
  if (contents && !session) return 'not in the directory';
  const left = session?.lease_remaining_ms ?? null;
  return left === null ? 'lease unknown' : `lease for ${(left / 1000).toFixed(1)} s`;
}

class Card {
  status = create('span', { class: 'pill' });
  details = create('p');
  lease = create('meter', { min: '0' });
  /** @type {Map<ActionName, HTMLButtonElement>} */
  #buttons = new Map();

  /**
   * @param {Role} role
   * @param {string} id
   * @param {(why: string) => void} report
   */
  constructor(role, id, report) {
    const kind = role === 'nodes' ? 'node' : 'gateway';
    const name = role === 'nodes' ? `node ${id}` : id;

    for (const action of ACTIONS[role]) {
      const { label, title } = BUTTONS[action];
      const button = create('button', { title, 'aria-label': `${label} ${name}` }, label);
      button.addEventListener('click', () => {
        if (button.getAttribute('aria-disabled') === 'true') return;
        report('');
        act(role, id, action).catch((/** @type {unknown} */ error) => {
          report(`${label} ${name}: ${messageOf(error)}`);
        });
      });
      this.#buttons.set(action, button);
    }

    this.lease.setAttribute('aria-label', `Lease of ${name}`);
    const header = create('header', {}, create('h3', {}, name), this.status);
    const details = create('div', { class: 'details' }, this.details, ...(role === 'gateways' ? [this.lease] : []));
    const buttons = create('div', { class: 'buttons' }, ...this.#buttons.values());
    byId(`${kind}-cards`).append(create('article', { id: `${kind}-${id}` }, header, details, buttons));
  }

  /**
   * @param {string} condition
   * @param {(string | false)[]} details
   */
  show(condition, details) {
    setState(this.status, condition);
    setText(this.details, details.filter(Boolean).join(' · '));

    const enabled = ENABLED[condition] ?? ['kill'];
    // A button that really is disabled would lose the focus of the keyboard.
    for (const [action, button] of this.#buttons) {
      button.setAttribute('aria-disabled', String(!enabled.includes(action)));
    }
  }
}

export class Cards {
  /** @type {Map<string, Card>} */
  #cards = new Map();
  /** Sessions as last known. A drain outlasts a moment without a majority. @type {Session[]} */
  #sessions = [];

  /** @param {(why: string) => void} report shows why a button had no effect, or nothing */
  constructor(report) {
    this.report = report;
  }

  /**
   * @param {Processes} processes
   * @param {Contents | null} contents
   */
  draw(processes, contents) {
    /** @param {Process} process */
    const pid = ({ pid, state }) => (state === 'ended' ? 'no process' : `pid ${String(pid)}`);
    this.#sessions = contents?.sessions ?? this.#sessions;

    for (const gateway of processes.gateways) {
      const card = this.#card('gateways', gateway.id);
      const session = contents?.sessions.find(({ id }) => id === gateway.id);
      const isDrained = this.#sessions.some(({ id, draining }) => id === gateway.id && draining);
      card.show(gatewayCondition(gateway, isDrained, processes), [pid(gateway), leaseText(session, contents)]);
      card.lease.max = processes.lease_ms;
      card.lease.value = session?.lease_remaining_ms ?? 0;
    }

    for (const node of processes.nodes) {
      const condition = nodeCondition(node, processes);
      const term = condition === 'leader' && `term ${String(processes.term)}`;
      this.#card('nodes', node.id).show(condition, [pid(node), term]);
    }
  }

  /**
   * @param {Role} role
   * @param {string} id
   */
  #card(role, id) {
    const card = this.#cards.get(id) ?? new Card(role, id, this.report);
    this.#cards.set(id, card);
    return card;
  }
}
