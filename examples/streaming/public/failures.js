/** Record of the failures during an answer. Only the marks need it: the client recovers alone. */

/** @import { ConnectedEvent, Switchboard } from 'switchboard-client' */
/** @import { Answer } from './answer.js' */

/**
 * @typedef {'Reload' | 'Drain' | 'Lost gateway' | 'Lost network'} Kind
 *
 * @typedef {object} Failure
 * @property {number} answer
 * @property {number} index of the first word after the failure
 * @property {Kind} [kind] absent while the cause is unknown
 * @property {string} from gateway before the failure
 * @property {string} [to] gateway after the failure; absent while the failure lasts
 * @property {number} began
 * @property {number} [ended]
 */

/** Close code of a draining gateway. */
const DRAIN = 4200;
/** Key in `sessionStorage`, which carries the record over a reload. */
const KEY = 'streamed-answer-failures';
/** Number of failures that the record keeps. */
const FAILURES_MAX = 1000;

/**
 * Returns a list that follows the failures of a client.
 * @param {Switchboard} client
 * @param {number} gateways number of the client's URLs
 * @param {() => Answer} currentAnswer
 * @param {() => void} changed
 */
export function watchFailures(client, gateways, currentAnswer, changed) {
  const failures = restore();
  const lasting = () => failures.find(({ to }) => !to);
  let gateway = '';
  let failedAttempts = 0;

  /** @param {Kind} [kind] */
  function begin(kind) {
    const { id, next, isRunning } = currentAnswer();
    if (!isRunning || lasting()) return;

    failures.push({ answer: id, index: next, kind, from: gateway, began: Date.now() });
    if (failures.length > FAILURES_MAX) failures.shift();
    failedAttempts = 0;
    changed();
  }

  /** @param {ConnectedEvent} event */
  function connected(event) {
    // A client that leaves a draining gateway is never without a connection.
    if (gateway && event.gateway !== gateway) begin('Drain');
    gateway = event.gateway;
    // A resume needs the former gateway, so that gateway has survived.
    end(event.resumed ? 'Lost network' : 'Lost gateway');
  }

  /** @param {Kind} [kind] cause, unless it is known already */
  function end(kind) {
    const failure = lasting();
    if (!failure) return;

    failure.kind ??= kind;
    failure.to = gateway;
    failure.ended = Date.now();
    changed();
  }

  // One dead gateway costs at most one attempt. If all gateways fail, the network is the cause.
  function attemptFailed() {
    const failure = lasting();
    if (!failure) return;

    failedAttempts += 1;
    if (failedAttempts < Math.max(gateways, 2)) return;

    failure.kind ??= 'Lost network';
    changed();
  }

  client.on('connecting', ({ code }) => begin(code === DRAIN ? 'Drain' : undefined));
  client.on('connected', connected);
  client.on('error', attemptFailed);
  // A socket can outlast a short time offline. The next word then ends the failure.
  addEventListener('offline', () => begin('Lost network'));
  client.on('push', () => {
    if (navigator.onLine && client.state === 'connected') end();
  });
  addEventListener('pagehide', () => {
    begin('Reload');
    sessionStorage.setItem(KEY, JSON.stringify(failures));
  });

  return failures;
}

/** @returns {Failure[]} */
function restore() {
  try {
    const saved = sessionStorage.getItem(KEY);
    // A duplicated tab copies the storage, but has survived nothing yet.
    sessionStorage.removeItem(KEY);
    return JSON.parse(saved ?? '[]');
  } catch {
    // The browser blocks the storage.
    return [];
  }
}
