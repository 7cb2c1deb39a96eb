/** One plain sentence for each effect of a button, at the moment when it happens. */

import { nameOf, USERS } from './chat.js';
import { byId, create, duration } from './element.js';

/** @import { Action, Change } from './live.js' */
/** @import { Traffic } from './traffic.js' */
/** @import { Directory } from './directory.js' */

/** Sentences on the page. Older ones are removed. */
const SENTENCES_MAX = 12;

/** Changes that wait for their action. */
const CHANGES_MAX = 50;

/**
 * First sentence after a button was pressed.
 * @param {Action} action
 * @param {Incident | undefined} before last incident of the gateway
 */
function beginning({ action, gateway }, before) {
  if (action === 'kill') return `${gateway} was killed like a crashed process, so it could tell nobody.`;
  if (action === 'freeze') return `${gateway} is frozen: it does nothing, but its sockets stay open, so it looks alive.`;
  if (action === 'drain') return `${gateway} asks its clients to move, and serves each one until it has arrived elsewhere.`;
  if (before?.action === 'drain') return `${gateway} takes clients again.`;
  if (before?.action !== 'freeze') return `${gateway} starts again.`;
  return before.isOver
    ? `${gateway} wakes up, finds its lease over and waits for a new one, so an exclusive user never has two owners.`
    : `${gateway} wakes up within its lease and continues.`;
}

/** Names of people in a sentence. @param {string[]} users */
function names(users) {
  const people = [...new Set(users)].sort().map(nameOf);
  return people.length > 2 ? `${String(people.length)} users` : people.join(' and ');
}

/** Events of a gateway since a button was pressed. */
class Incident {
  /** Users of the chats who are not back yet. @type {Set<string>} */
  away;
  /** Whether the session has ended. */
  isOver = false;

  /**
   * @param {Action} action
   * @param {ReturnType<Traffic['count']>} count
   */
  constructor({ action, at, connections }, count) {
    this.action = action;
    this.at = at;
    this.connections = connections;
    this.count = count;
    this.away = new Set(USERS.filter((user) => connections.some((connection) => connection.user === user)));
  }
}

export class Story {
  /** Latest incident of each gateway. @type {Map<string, Incident>} */
  #incidents = new Map();
  /** Latest changes. The page can hear of a change before the action that caused it. @type {Change[]} */
  #recent = [];

  /**
   * @param {Directory} directory
   * @param {Traffic} traffic
   */
  constructor(directory, traffic) {
    this.directory = directory;
    this.traffic = traffic;
  }

  /** @param {Action} action */
  began(action) {
    const { gateway, at } = action;
    const before = this.#incidents.get(gateway);
    const incident = new Incident(action, this.traffic.count());
    // Without another gateway, they come back only now.
    if (before && action.action === 'start') incident.away = before.away;
    this.#incidents.set(gateway, incident);
    this.#tell(beginning(action, before));
    for (const change of this.#recent) if (change.at >= at) this.#apply(change);
  }

  /** @param {Change} change */
  changed(change) {
    this.#recent = [...this.#recent.slice(1 - CHANGES_MAX), change];
    this.#apply(change);
  }

  /** @param {Change} change */
  #apply(change) {
    const { type, gateway, at, user } = change;
    if (type === 'gateway.down') {
      this.#ended(change);
    } else if (type === 'gateway.up') {
      const incident = this.#incidents.get(gateway);
      if (incident?.action === 'start') this.#tell(`${gateway} has a new lease and takes clients.`, at - incident.at);
    } else if (type === 'connection.opened' && user) {
      for (const [former, incident] of this.#incidents) {
        const isElsewhere = former !== gateway || incident.action === 'start';
        if (isElsewhere && incident.away.delete(user)) this.#returned(incident, user, change);
      }
    }
  }

  /** @param {Change} change */
  #ended({ gateway, at, reason, revision }) {
    const incident = this.#incidents.get(gateway);
    if (!incident || at < incident.at || (incident.action !== 'kill' && incident.action !== 'freeze')) return;
    if (incident.isOver) return;
    incident.isOver = true;
    const after = at - incident.at;
    const { connections } = incident;
    const cause = reason === 'expired' ? 'The lease ran out' : 'The directory noticed';
    const users = names(connections.map(({ user }) => user));
    const entries = connections.length > 1 ? 'entries' : 'entry';
    const effect = users
      ? `the ${entries} of ${users} left every lookup at once. “Offline” is a fact at revision ${String(revision)}, not a guess.`
      : 'nobody was connected there.';
    this.#tell(`${cause}: ${effect}`, after);
    this.directory.bury(connections, after);
  }

  /**
   * @param {Incident} incident
   * @param {string} user
   * @param {Change} change
   */
  #returned(incident, user, { gateway, at }) {
    const after = at - incident.at;
    if (incident.action !== 'drain') {
      this.#tell(`${nameOf(user)} is back, on ${gateway}.`, after);
      return;
    }
    this.#tell(`${nameOf(user)} has moved to ${gateway}, and was online all the time.`, after);
    if (incident.away.size) return;
    void incident.count().then(({ arrived, missing }) => {
      this.#tell(`${String(arrived)} messages arrived during the move, ${missing ? String(missing) : 'none'} was lost.`);
    });
  }

  /**
   * @param {string} text
   * @param {number} [after] time since the button was pressed
   */
  #tell(text, after) {
    const story = byId('story');
    story.querySelector('.hint')?.remove();
    const time = after === undefined ? [] : [create('strong', {}, duration(after)), ' '];
    story.prepend(create('p', {}, ...time, text));
    if (story.children.length > SENTENCES_MAX) story.lastElementChild?.remove();
  }
}
