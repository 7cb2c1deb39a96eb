/** Secret that the API shows only once. */
import { h } from './dom.js';

/**
 * @param {string} what such as `The new key`
 * @param {string} text
 */
export function secret(what, text) {
  const write = () => void navigator.clipboard.writeText(text).then(() => (copy.textContent = 'Copied'));
  const copy = h('button', { type: 'button', onclick: write }, 'Copy');
  return h(
    'div',
    { class: 'notice' },
    h('p', {}, `${what}. It is shown only now:`),
    h('p', {}, h('code', { class: 'secret' }, text)),
    'clipboard' in navigator && copy,
  );
}
