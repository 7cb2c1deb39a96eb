/**
 * Table of the directory. A removed entry of a dead gateway stays as a crossed-out line for as long
 * as a registry with a time-out would list it.
 */

import { byId, create, duration, setText } from './element.js';

/** @import { Connection, State } from './live.js' */

/** Time-out of the registry in the comparison, in milliseconds. */
const REGISTRY_TIMEOUT = 30_000;

export class Directory {
  /** @type {Map<string, HTMLTableRowElement>} */
  #rows = new Map();

  /** @param {State} state */
  show({ connections, revision, has_more: hasMore }) {
    setText(byId('revision'), `revision ${String(revision)}`);
    const current = new Set(connections.map(({ id }) => id));
    for (const [id, row] of this.#rows) {
      if (current.has(id)) continue;
      this.#rows.delete(id);
      row.remove();
    }
    for (const connection of connections) {
      if (!this.#rows.has(connection.id)) this.#add(connection);
    }
    const more = byId('more');
    more.hidden = !hasMore;
    setText(more, 'There are more connections than this table shows.');
  }

  /** @param {Connection} connection */
  #add({ id, user, gateway }) {
    const cells = [user, id, gateway].map((text) => create('td', {}, text));
    const row = create('tr', {}, ...cells);
    this.#rows.set(id, row);
    byId('directory').append(row);
    return row;
  }

  /**
   * Marks the entries of a dead gateway as removed.
   * @param {Connection[]} connections
   * @param {number} after time until they were removed
   */
  bury(connections, after) {
    const end = new Date(Date.now() - after + REGISTRY_TIMEOUT);
    for (const connection of connections) {
      // The table may have lost the entry already.
      const row = this.#rows.get(connection.id) ?? this.#add(connection);
      this.#rows.delete(connection.id);
      row.classList.add('dead');
      const text = `gone after ${duration(after)}; a registry with a timeout of 30 s lists it until ${end.toLocaleTimeString()}`;
      const note = create('tr', { class: 'note' }, create('td', { colspan: '3' }, text));
      row.after(note);
      setTimeout(() => {
        row.remove();
        note.remove();
      }, end.getTime() - Date.now());
    }
  }
}
