/** Actions that change something: each names its effect first, and reports its result. */
import { fill, h, failure } from './dom.js';
import { refreshNow } from './live.js';

const results = h('div', { class: 'results', role: 'status' });

/** Region for results at the end of the page. */
export const resultRegion = results;

/** Time for which a result is shown. */
const SHOWN_MS = 12_000;

/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;

/** @param {string} text */
export function report(text) {
  clearTimeout(timer);
  fill(results, h('p', {}, text));
  timer = setTimeout(() => fill(results), SHOWN_MS);
}

/** Closes the dialog of a page that is left. */
export function closeDialog() {
  document.querySelector('dialog')?.close();
}

/**
 * @typedef {object} Action
 * @property {string} title
 * @property {import('./dom.js').Child[]} effect what happens, and to how many
 * @property {string} verb label of the button
 * @property {boolean} [isHarmful]
 * @property {import('./dom.js').Child[]} [fields]
 * @property {(form: FormData) => Promise<string | null>} run returns the result as a sentence
 */

/**
 * Asks for a confirmation, and runs the action in the open dialog. An error is shown there, so that
 * the input can be corrected. Returns whether the action was done.
 *
 * @param {Action} action
 * @returns {Promise<boolean>}
 */
export function confirm({ title, effect, verb, isHarmful = false, fields = [], run }) {
  const problem = h('div');
  const go = h('button', { type: 'submit', class: isHarmful ? 'harmful' : 'main' }, verb);
  const cancel = h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel');
  const parts = [h('h2', { id: 'dialog-title' }, title), h('div', { class: 'effect' }, effect), ...fields, problem];
  const form = h('form', { onsubmit: submit }, parts, h('div', { class: 'buttons' }, cancel, go));
  const dialog = h('dialog', { 'aria-labelledby': 'dialog-title', oncancel: stayWhileRunning }, form);
  let isDone = false;

  /**
   * A request that was sent can't be taken back.
   *
   * @param {Event} event
   */
  function stayWhileRunning(event) {
    if (go.disabled) {
      event.preventDefault();
    }
  }

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault();
    go.disabled = true;
    cancel.disabled = true;
    fill(problem);

    try {
      const result = await run(new FormData(form));
      isDone = true;
      dialog.close();
      if (result !== null) {
        report(result);
      }
    } catch (error) {
      fill(problem, failure(error));
      if (!dialog.open) {
        report(problem.textContent);
      }
      go.disabled = false;
      cancel.disabled = false;
    }
    refreshNow();
  }

  return new Promise((resolve) => {
    dialog.addEventListener('close', () => {
      dialog.remove();
      resolve(isDone);
    });

    document.body.append(dialog);
    dialog.showModal();
  });
}
