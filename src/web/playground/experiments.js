/**
 * Account of an experiment: a pressed button and its effects. The account is a function of all that
 * the page has heard, so the order in which it has heard things does not matter.
 */

import { nameOf } from './element.js';
import { tally } from './traffic.js';

/** @import { Arrival } from './chat.js' */
/** @import { Action, Change, Processes, Reading } from './live.js' */
/** @import { Message } from './traffic.js' */

/**
 * @typedef {object} Facts each list in the order of its moments
 * @property {Action[]} actions
 * @property {Change[]} changes
 * @property {Processes[]} processes
 * @property {Reading[]} readings
 * @property {Arrival[]} arrivals
 * @property {Message[]} messages
 *
 * @typedef {{ at: number, text: string }} Effect
 *
 * @typedef {object} Removal entries that left the directory with their gateway
 * @property {Change[]} entries
 * @property {number} since moment of the failure
 * @property {number} after time until the removal
 *
 * @typedef {object} Account
 * @property {string} cause
 * @property {Effect[]} effects
 * @property {string} [messages] outcome of the numbered messages
 * @property {Removal} [removal]
 */

/** Time after the last effect for which messages still count, in milliseconds. */
const AFTERMATH = 1000;

/**
 * Returns a test for moments from an action until the next one that fits.
 * @param {Action} action
 * @param {Facts} facts
 * @param {(later: Action) => boolean} ends
 */
function periodOf(action, { actions }, ends) {
  const end = actions.find((later) => later.at > action.at && ends(later))?.at ?? Infinity;
  return (/** @type {number} */ at) => at >= action.at && at < end;
}

/**
 * Outcome of the messages from an action until shortly after its last effect; nothing before then.
 * @param {Action} action
 * @param {Effect[]} effects
 * @param {Facts} facts
 */
function messagesDuring(action, effects, facts) {
  if (!effects.length) return undefined;

  const last = Math.max(...effects.map(({ at }) => at));
  const next = facts.actions.find(({ at }) => at > last)?.at ?? Infinity;
  const end = Math.min(last + AFTERMATH, next);
  if (!facts.messages.some(({ delivery }) => delivery && delivery.asked >= end)) return undefined;

  const during = facts.messages.filter(({ delivery }) => delivery && delivery.at >= action.at && delivery.asked < end);
  if (!during.length) return undefined;

  const figures = Object.entries(tally(during)).map(([outcome, count]) => `${String(count)}\u00a0${outcome}`);
  return `Messages meanwhile: ${figures.join(', ')}.`;
}

/** @param {Action} action */
function gatewayCause({ action, id, was }) {
  if (action === 'kill') return `${id} is killed. Like any crashed process, it can tell nobody.`;
  if (action === 'freeze') return `${id} is frozen. Its sockets stay open, so it looks alive.`;
  if (action === 'drain') return `${id} is drained. It asks its clients to move, and serves them until then.`;
  return `${id} ${{ running: 'takes clients again', frozen: 'wakes up', ended: 'starts again' }[was]}.`;
}

/**
 * End of the session after a kill or a freeze.
 * @param {Action} action
 * @param {Facts} facts
 */
function sessionEnd(action, facts) {
  if (action.action !== 'kill' && action.action !== 'freeze') return undefined;

  const isDuring = periodOf(action, facts, (later) => later.id === action.id && later.action !== 'start');
  const changes = facts.changes.filter(({ gateway }) => gateway === action.id);
  const down = changes.find(({ type, at }) => type === 'gateway.down' && isDuring(at));
  if (!down) return undefined;

  const entries = changes.filter(({ type, revision }) => type === 'connection.closed' && revision === down.revision);
  const users = [...new Set(entries.map(({ user }) => nameOf(user ?? '')))].sort().join(' and ');
  const cause = down.reason === 'expired' ? 'The lease runs out' : 'The directory notices';
  const effect = users ? `Lookups no longer find ${users} on ${action.id}` : `${action.id} is removed`;
  const text = `${cause}. ${effect}, from revision ${String(down.revision)} on.`;
  return { effect: { at: down.at, text }, removal: { entries, since: action.at, after: down.at - action.at } };
}

/**
 * Start of a new session.
 * @param {Action} action
 * @param {Facts} facts
 * @returns {Effect[]}
 */
function sessionStart(action, facts) {
  const { id } = action;
  const isDuring = periodOf(action, facts, (later) => later.id === id);
  const up = facts.changes.find(({ type, gateway, at }) => type === 'gateway.up' && gateway === id && isDuring(at));
  if (!up) return [];

  if (action.action === 'freeze') return [{ at: up.at, text: `${id} has woken up by itself, and has a new lease.` }];
  const isAwake = action.was === 'frozen';
  return [{ at: up.at, text: `${id} ${isAwake ? 'finds its lease over, and gets a new one' : 'has a new lease'}.` }];
}

/**
 * Whether an action can be the reason for a new connection.
 * @param {Action} action
 * @param {Arrival} arrival
 */
function mayCause({ role, id, action }, { former, gateway, isByPage }) {
  if (role !== 'gateways') return false;
  if (isByPage) return gateway !== former;
  return id === (action === 'start' ? gateway : former);
}

/** @param {Arrival} arrival */
function arrivalText({ user, gateway, missed, isByPage }) {
  const name = nameOf(user);
  if (isByPage) return `The page moves ${name} to ${gateway}, so that the chats use two gateways again.`;
  if (missed) return `${name} is back, on ${gateway}. The library reports that pushes may be missing.`;
  return `${name} has resumed on ${gateway}, without a gap.`;
}

/**
 * New connections of the chats whose latest possible reason is this action.
 * @param {Action} action
 * @param {Facts} facts
 * @returns {Effect[]}
 */
function moves(action, { arrivals, changes, actions }) {
  const openings = changes.filter(({ type }) => type === 'connection.opened');
  return arrivals.flatMap((arrival) => {
    const opened = openings.findLast(({ connection }) => connection === arrival.connection);
    if (!opened || !arrival.former) return [];

    const cause = actions.findLast((earlier) => earlier.at <= opened.at && mayCause(earlier, arrival));
    return cause === action ? [{ at: opened.at, text: arrivalText(arrival) }] : [];
  });
}

/**
 * @param {Action} action
 * @param {Facts} facts
 * @returns {Account}
 */
function ofGateway(action, facts) {
  const end = sessionEnd(action, facts);
  const moved = moves(action, facts);
  return {
    cause: gatewayCause(action),
    effects: [...(end ? [end.effect] : []), ...sessionStart(action, facts), ...moved],
    messages: action.action === 'start' ? undefined : messagesDuring(action, moved, facts),
    removal: end?.removal,
  };
}

/**
 * Facts that were asked for after an action on a node, and before the next one.
 * @param {Action} action
 * @param {Facts} facts
 */
function sinceNodeAction(action, facts) {
  const isDuring = periodOf(action, facts, ({ role }) => role === 'nodes');
  const readings = facts.readings.filter(({ asked }) => isDuring(asked));
  return {
    looks: facts.processes.filter(({ asked }) => isDuring(asked)),
    exact: readings.find(({ lookup }) => lookup.online !== null),
    unknown: readings.find(({ lookup }) => lookup.online === null),
    stale: facts.messages.find(({ delivery }) => delivery?.answer.stale && isDuring(delivery.asked))?.delivery,
  };
}

/**
 * Effect of a fact, if the page has heard of the fact.
 * @template {{ at: number }} Fact
 * @param {Fact | null | undefined} fact
 * @param {(fact: Fact) => string} text
 * @returns {Effect[]}
 */
function effectOf(fact, text) {
  return fact ? [{ at: fact.at, text: text(fact) }] : [];
}

/**
 * @param {Action} action
 * @param {Facts} facts
 * @param {boolean} wasLeader
 */
function afterNodeKill(action, facts, wasLeader) {
  const { looks, exact, unknown, stale } = sinceNodeAction(action, facts);
  if (action.nodes_running * 2 <= action.nodes) {
    return [
      ...effectOf(stale, () => 'Pushes go on, to the connections that were known. Their answers say "stale":true.'),
      ...effectOf(unknown, ({ lookup }) => `Lookups answer ${String(lookup.status)}. They never guess.`),
    ];
  }
  if (!wasLeader) return effectOf(exact, () => 'Lookups go on, and are exact.');

  const elected = looks.find(({ leader }) => leader && leader !== action.id);
  if (!elected) return [];

  // A lookup needs a leader, and can be seen before the leader is.
  const at = Math.min(elected.at, exact?.at ?? Infinity);
  const election = { at, text: `The others elect node ${String(elected.leader)}, in term ${String(elected.term)}.` };
  return [election, ...effectOf(exact, () => 'Lookups go on, and are exact.')];
}

/**
 * @param {Action} action
 * @param {Facts} facts
 */
function afterNodeStart(action, facts) {
  const { id, nodes, nodes_running: running } = action;
  const { looks, exact } = sinceNodeAction(action, facts);
  const joined = looks.find((look) => look.leader && look.nodes.some((node) => node.id === id && node.is_ready));
  const role = joined?.leader === id ? 'leads' : `follows node ${String(joined?.leader)}`;
  const restoresMajority = running * 2 > nodes && (running - 1) * 2 <= nodes;
  return [
    ...effectOf(restoresMajority ? exact : undefined, () => 'Lookups are exact again.'),
    ...effectOf(joined, () => `Node ${id} has caught up, and ${role}.`),
  ];
}

/**
 * @param {Action} action
 * @param {Facts} facts
 * @returns {Account}
 */
function ofNode(action, facts) {
  const { id, nodes, nodes_running: running } = action;
  const share = `${String(running)}\u00a0of\u00a0${String(nodes)}`;
  const count = `Nodes running: ${share}, ${running * 2 > nodes ? 'a' : 'no'} majority.`;
  if (action.action === 'start') {
    return { cause: `Node ${id} starts again. ${count}`, effects: afterNodeStart(action, facts) };
  }

  const wasLeader = facts.processes.findLast(({ at }) => at <= action.at)?.leader === id;
  const effects = afterNodeKill(action, facts, wasLeader);
  const cause = `Node ${id}${wasLeader ? ', the leader,' : ''} is killed. ${count}`;
  return { cause, effects, messages: messagesDuring(action, effects, facts) };
}

/**
 * Account of an action, with its effects in the order of their moments.
 * @param {Action} action
 * @param {Facts} facts
 */
export function accountOf(action, facts) {
  const account = action.role === 'nodes' ? ofNode(action, facts) : ofGateway(action, facts);
  account.effects.sort((a, b) => a.at - b.at);
  return account;
}
