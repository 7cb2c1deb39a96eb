/** Marks and findings as elements. */
import { address, h, withCommands } from './dom.js';

/** @typedef {import('./health.js').Finding} Finding */
/** @typedef {import('./health.js').Level} Level */

/**
 * Sign and word for a level. Its colour only repeats them.
 *
 * @param {Level} level
 * @param {string} text
 */
export function mark(level, text) {
  const sign = { good: '✓', warn: '!', bad: '✕' }[level];
  return h('span', { class: `mark ${level}` }, h('span', { class: 'sign', 'aria-hidden': 'true' }, sign), text);
}

/** @param {import('./health.js').State} state */
export function stateMark({ level, text }) {
  return mark(level, text);
}

/**
 * @param {Finding[]} findings
 * @param {boolean} hasLinks
 */
export function findingList(findings, hasLinks) {
  return findings.map(({ kind, level, title, text, remedy, path, query }) => {
    const toDo = remedy !== undefined && h('p', {}, h('strong', {}, 'To do: '), withCommands(remedy));
    const more = hasLinks && path && h('a', { href: address(path, query) }, 'Details');
    const heading = h('h2', {}, mark(level, title));
    return h('li', { class: level, 'data-kind': kind }, heading, h('p', {}, withCommands(text)), toDo, more);
  });
}
