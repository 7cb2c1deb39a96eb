/** Tables that follow the directory in place, also over several pages of a list. */
import { failure, fill, h } from './dom.js';
import { number } from './format.js';
import { REFRESH_MS, refreshNow, repeat } from './live.js';

/** Rows that are shown before the reader asks for more. */
const ROWS = 100;

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => import('./dom.js').Child | import('./dom.js').Child[]} cell
 * @property {'number' | 'action' | 'wide' | 'line'} [kind] a line does not wrap
 * @property {'bare' | 'hidden'} [narrow] form on a narrow screen: without its title, or left out
 */

/**
 * Table with a caption for screen readers. On narrow screens the cells of a row flow like text, so
 * the roles are explicit.
 *
 * @template T
 * @param {object} options
 * @param {string} options.caption
 * @param {Column<T>[]} options.columns
 * @param {(row: T) => string | number} options.key identity of a row
 * @param {string} options.empty text without any rows
 * @param {number} [options.limit] rows that are shown before the reader asks for more
 */
export function table({ caption, columns, key, empty, limit = ROWS }) {
  const head = columns.map(({ title, kind, narrow }) =>
    h('th', { role: 'columnheader', scope: 'col', class: kind, 'data-narrow': narrow }, title),
  );
  const body = h('tbody', { role: 'rowgroup' });
  const note = h('p', { class: 'empty' }, 'Loading …');
  const more = h('button', { type: 'button', hidden: true, onclick: showMore }, 'Show more');
  const problem = h('div');
  const parts = [h('caption', {}, caption), h('thead', { role: 'rowgroup' }, h('tr', { role: 'row' }, head)), body];
  const element = h('div', { class: 'table' }, h('table', { role: 'table' }, parts), note, problem, more);

  /** @type {Map<string, HTMLTableRowElement>} */
  let present = new Map();
  /** @type {T[]} */
  let all = [];

  function showMore() {
    limit += ROWS;
    show(all);
  }

  /** @param {T} row */
  function cells(row) {
    return columns.map(({ title, cell, kind, narrow }) =>
      h('td', { role: 'cell', class: kind, 'data-title': title, 'data-narrow': narrow }, cell(row)),
    );
  }

  /**
   * @param {T[]} rows
   * @param {string} [without] text without any rows
   */
  function show(rows, without = empty) {
    all = rows;
    fill(problem);

    const shown = rows.slice(0, limit);
    const next = new Map(shown.map((row) => [String(key(row)), row]));
    for (const [id, element] of present) {
      if (!next.has(id)) {
        element.remove();
      }
    }

    /** @type {typeof present} */
    const placed = new Map();
    let before = body.firstElementChild;
    for (const [id, row] of next) {
      const element = present.get(id) ?? h('tr', { role: 'row' });
      fill(element, cells(row));
      if (element === before) {
        before = before.nextElementSibling;
      } else {
        body.insertBefore(element, before);
      }
      placed.set(id, element);
    }
    present = placed;

    note.textContent = without;
    note.hidden = rows.length > 0;
    more.hidden = rows.length <= limit;
    more.textContent = `Show more (${number(rows.length - limit)} left)`;
  }

  /**
   * Shows why there are no current rows. Older ones stay.
   *
   * @param {unknown} error
   */
  function fail(error) {
    fill(problem, failure(error));
    note.hidden = true;
  }

  /**
   * Keeps the rows current until the page is left.
   *
   * @param {AbortSignal} signal
   * @param {() => Promise<T[] | { rows: T[], without: string }>} read
   */
  function follow(signal, read) {
    void repeat(REFRESH_MS, signal, async () => {
      try {
        const found = await read();
        const { rows, without } = Array.isArray(found) ? { rows: found, without: empty } : found;
        show(rows, without);
      } catch (error) {
        if (!signal.aborted) {
          fail(error);
        }
      }
    });
  }

  return { element, show, fail, follow };
}

/** Pages without any row that are read in a row, before the reader has to ask for more. */
const EMPTY_PAGES = 20;

/**
 * Table of a list that the API returns in pages. Each refresh reads all pages that are shown.
 *
 * @template T
 * @param {Parameters<typeof table<T>>[0]} options
 * @param {AbortSignal} signal
 * @param {(cursor: string) => Promise<{ rows: T[], next: string | null }>} read the first cursor is ''
 */
export function pages(options, signal, read) {
  const list = table({ ...options, limit: Infinity });
  const more = h('button', { type: 'button', hidden: true, onclick: showMore }, 'Show more');
  let wanted = 1;

  function showMore() {
    wanted += 1;
    refreshNow();
  }

  /** @param {string} cursor */
  async function nextRows(cursor) {
    let page = await read(cursor);
    for (let left = EMPTY_PAGES; page.rows.length === 0 && page.next !== null && left > 0; left -= 1) {
      page = await read(page.next);
    }
    return page;
  }

  list.follow(signal, async () => {
    /** @type {T[]} */
    const rows = [];
    /** @type {string | null} */
    let cursor = '';
    for (let count = 0; count < wanted && cursor !== null; count += 1) {
      const page = await nextRows(cursor);
      rows.push(...page.rows);
      cursor = page.next;
    }

    more.hidden = cursor === null;
    return { rows, without: cursor === null ? options.empty : 'Nothing so far. More remains to be searched.' };
  });
  return h('div', {}, list.element, more);
}
