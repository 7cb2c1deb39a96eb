/** Text of an answer with its marks, the counters, and the list of failures. */

/** @import { Answer } from './answer.js' */
/** @import { Failure } from './failures.js' */

/** Time for which changes are collected. A layout for each would make a slow device fall behind. */
const RENDER_MS = 50;
const HEADING = '## ';

export const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

export class View {
  /** @type {{ answer: Answer, failures: Failure[] } | undefined} */
  #pending;
  /** @type {Answer | undefined} */
  #answer;
  /** Number of pieces in the text. */
  #written = 0;
  /** Heading or paragraph that takes the next word. @type {HTMLElement | undefined} */
  #block;
  /** Mark in the text and entry in the list. @type {Map<Failure, HTMLElement[]>} */
  #marks = new Map();

  /** @param {Answer} answer @param {Failure[]} failures of this answer */
  show(answer, failures) {
    if (!this.#pending) setTimeout(() => this.#render(), RENDER_MS);
    this.#pending = { answer, failures };
  }

  #render() {
    if (!this.#pending) return;
    const { answer, failures } = this.#pending;
    this.#pending = undefined;

    if (answer !== this.#answer) this.#clear(answer);
    for (const { index, lost, text } of answer.pieces.slice(this.#written)) {
      this.#markUpTo(index, failures);
      if (lost) this.#markLoss(lost);
      if (text) this.#write(text);
    }
    this.#written = answer.pieces.length;

    this.#markUpTo(answer.next, failures);
    for (const [failure, marks] of this.#marks) {
      for (const mark of marks) describe(mark, failure);
    }

    element('answer').ariaBusy = String(answer.isRunning);
    const { words, lost, repeated } = answer;
    showCounts({ words, lost, repeated, survived: failures.filter(({ to }) => to).length });
  }

  /** @param {Answer} answer */
  #clear(answer) {
    this.#answer = answer;
    this.#written = 0;
    this.#block = undefined;
    this.#marks.clear();
    for (const id of ['answer', 'failures']) element(id).replaceChildren();
  }

  /** @param {string} word */
  #write(word) {
    const isHeading = word.startsWith(HEADING);
    if (isHeading) this.#block = element('answer').appendChild(create('h2'));
    this.#append(isHeading ? word.slice(HEADING.length) : word);
    if (word.endsWith('\n')) this.#block = undefined;
  }

  /** @param {string | HTMLElement} part */
  #append(part) {
    this.#block ??= element('answer').appendChild(create('p'));
    this.#block.append(part);
    // One text node is much quicker to lay out than one for each word.
    this.#block.normalize();
  }

  /** @param {number} words */
  #markLoss(words) {
    // The end of the current block may be among the lost words.
    this.#block = undefined;
    this.#append(create('mark', 'loss', `${words} ${words === 1 ? 'word' : 'words'} lost`));
  }

  /**
   * Adds the marks that belong before the word with this index.
   * @param {number} index
   * @param {Failure[]} failures
   */
  #markUpTo(index, failures) {
    for (const failure of failures) {
      if (failure.index > index || this.#marks.has(failure)) continue;

      const mark = create('mark');
      const entry = create('button');
      entry.addEventListener('click', () => mark.scrollIntoView({ block: 'center' }));
      this.#append(mark);
      element('failures').appendChild(create('li')).append(entry);
      this.#marks.set(failure, [mark, entry]);
    }
  }
}

/** @param {HTMLElement} mark @param {Failure} failure */
function describe(mark, { kind, from, to, began, ended = began }) {
  const name = kind ?? 'Lost connection';
  const route = from === to ? to : `${from} → ${to}`;
  const pause = ended - began < 50 ? 'no pause' : `${((ended - began) / 1000).toFixed(1)} s`;
  const details = to ? `${route}, ${pause}` : 'reconnecting…';
  if (mark.textContent === `${name} ${details}`) return;

  mark.className = to ? 'survived' : 'lasting';
  mark.replaceChildren(create('b', '', name), ` ${details}`);
}

/** @param {Record<string, number>} counts by the ID of their elements */
function showCounts(counts) {
  for (const [id, count] of Object.entries(counts)) {
    element(id).textContent = count.toLocaleString('en');
    element(id).classList.toggle('some', count > 0);
  }
}

/** @param {string} tag */
function create(tag, className = '', textContent = '') {
  return Object.assign(document.createElement(tag), { className, textContent });
}
