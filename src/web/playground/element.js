/** Elements of the page. */

/**
 * Returns the element with this ID.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no #${id}`);
  return found;
}

/**
 * Creates an element. Children that are strings stay text.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string>} attributes
 * @param {...(string | Node)} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function create(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/**
 * Sets the text of an element, if it has changed. Screen readers would read it again otherwise.
 * @param {Element} element
 * @param {string} text
 */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Time as people read it.
 * @param {number} ms
 */
export function duration(ms) {
  return ms < 1000 ? `${String(Math.max(1, Math.round(ms)))} ms` : `${(ms / 1000).toFixed(1)} s`;
}

/** Name of a user for people. @param {string} user */
export function nameOf(user) {
  return user.charAt(0).toUpperCase() + user.slice(1);
}

/**
 * Shows a state in a pill, whose colour follows from the state.
 * @param {HTMLElement} pill
 * @param {string} state
 */
export function setState(pill, state, text = state) {
  pill.dataset['state'] = state;
  setText(pill, text);
}

/** Message of something that was thrown. @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
