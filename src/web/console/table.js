/** Tables that are refreshed in place, and lists that are read page by page. */
import { failure, fill, h } from './dom.js';
import { number } from './format.js';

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

  return { element, show, fail };
}

/** Pages without any row that are read in a row, before the reader has to ask for more. */
const EMPTY_PAGES = 20;

/**
 * Table of a list that the API returns in pages.
 *
 * @template T
 * @param {Parameters<typeof table<T>>[0]} options
 * @param {(cursor: string) => Promise<{ rows: T[], next: string | null }>} read the first cursor is ''
 */
export function pages(options, read) {
  const { element, show, fail } = table({ ...options, limit: Infinity });
  const more = h('button', { type: 'button', hidden: true, onclick: () => void next() }, 'Show more');
  /** @type {T[]} */
  let rows = [];
  let cursor = '';

  async function next() {
    more.disabled = true;
    try {
      let page = await read(cursor);
      for (let left = EMPTY_PAGES; page.rows.length === 0 && page.next !== null && left > 0; left -= 1) {
        page = await read(page.next);
      }

      rows = [...rows, ...page.rows];
      cursor = page.next ?? '';
      show(rows, page.next === null ? options.empty : 'Nothing so far. More remains to be searched.');
      more.hidden = page.next === null;
    } catch (error) {
      fail(error);
      more.hidden = false;
    }
    more.disabled = false;
  }

  /** Reads the list again from its start. */
  function reload() {
    rows = [];
    cursor = '';
    return next();
  }

  void next();
  return { element: h('div', {}, element, more), reload };
}
