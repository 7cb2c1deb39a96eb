/**
 * Table of the directory. The entries of a dead gateway stay below it, crossed out, for as long as
 * a registry with a timeout would list them.
 */

import { byId, create, duration, nameOf, setText } from './element.js';

/** @import { Removal } from './experiments.js' */
/** @import { Reading } from './live.js' */

/** Timeout of the registry in the comparison, in milliseconds. */
const REGISTRY_TIMEOUT = 30_000;

/**
 * Replaces the rows of a part of the table, if they differ. A row of one text is a note.
 * @param {HTMLElement} body
 * @param {string[][]} rows
 */
function setRows(body, rows) {
  const key = JSON.stringify(rows);
  if (body.dataset['rows'] === key) return;
  body.dataset['rows'] = key;

  /** @param {string[]} texts */
  const cells = (texts) => texts.map((text) => create('td', texts.length === 1 ? { colspan: '3' } : {}, text));
  body.replaceChildren(...rows.map((texts) => create('tr', {}, ...cells(texts))));
}

/** @param {Reading['lookup']} lookup */
function answerText({ status, online, revision }) {
  if (online === null) return `Unknown (${String(status)}). The directory does not guess without a majority.`;
  return `${online ? 'Online' : 'Offline'}. The answer is exact, as of revision ${String(revision)}.`;
}

/** Shows the latest reading. Without a majority the last known rows stay. @param {Reading} reading */
export function drawDirectory({ contents, lookup }) {
  byId('directory').classList.toggle('unknown', !contents);
  setText(byId('revision'), contents ? `at revision ${String(contents.revision)}` : 'as last known');
  setText(byId('question'), `To test lookups, this page asks for ${nameOf(lookup.user)}, a user without a chat:`);
  setText(byId('answer'), answerText(lookup));
  if (!contents) return;

  const rows = contents.connections.map(({ user, id, gateway }) => [user, id, gateway]);
  setRows(byId('connections'), rows.sort());
  byId('more').hidden = !contents.has_more;
}

/**
 * Shows the entries that the latest dead gateway had.
 * @param {Removal | undefined} removal
 * @param {number} now
 */
export function drawRemoval(removal, now) {
  const left = removal?.entries.length ? removal.since + REGISTRY_TIMEOUT - now : 0;
  if (!removal || left <= 0) {
    setRows(byId('removed'), []);
    return;
  }

  const rows = removal.entries.map(({ user, connection, gateway }) => [user ?? '', connection ?? '', gateway]);
  const seconds = String(Math.ceil(left / 1000));
  const comparison = `A registry with a 30 s timeout would list it ${seconds} s longer.`;
  setRows(byId('removed'), [...rows, [`Gone after ${duration(removal.after)}. ${comparison}`]]);
}
