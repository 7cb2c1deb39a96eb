/**
 * Elements of the page. Texts become text nodes, never markup.
 *
 * @typedef {Node | string | number | null | undefined | false} Child
 * @typedef {Record<string, string | number | boolean | null | undefined | ((event: Event) => void)>} Attributes
 */

const SVG = 'http://www.w3.org/2000/svg';

/**
 * Characters that change or hide the text around them, or show nothing. A plain space is visible
 * only as a single one between other characters.
 */
const INVISIBLE = /((?! )[\p{Cc}\p{Cf}\p{Z}\u2800\u3164\uffa0]|(?<=^| ) | $)/u;

/** Characters after which a name may be cut off in a table. Its title shows all of it. */
const LONG = 40;

/**
 * Element with attributes, listeners (`onclick`) and children.
 *
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Attributes} [attributes]
 * @param {...(Child | Child[])} children
 * @returns {HTMLElementTagNameMap[K]}
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  decorate(element, attributes);
  element.append(...nodes(children));
  return element;
}

/**
 * Element of an SVG image.
 *
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {...SVGElement} children
 */
export function svg(tag, attributes, ...children) {
  const element = /** @type {SVGElement} */ (document.createElementNS(SVG, tag));
  decorate(element, attributes);
  element.append(...children);
  return element;
}

/**
 * @param {Element} element
 * @param {Attributes} attributes
 */
function decorate(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') {
      element.addEventListener(name.slice(2), value);
    } else if (value === true) {
      element.setAttribute(name, '');
    } else if (value !== false && value !== null && value !== undefined) {
      element.setAttribute(name, String(value));
    }
  }
}

/**
 * @param {(Child | Child[])[]} children
 * @returns {Node[]}
 */
function nodes(children) {
  const given = children.flat().filter((child) => child !== null && child !== undefined && child !== false);
  return given.map((child) => (child instanceof Node ? child : document.createTextNode(String(child))));
}

/** Elements with listeners. They stay if they look the same, and are never changed into others. */
const ACTIVE = 'button, details, form, input, select, textarea';

/**
 * Replaces the children of an element, and keeps what looks the same. So a refresh moves neither
 * the focus nor a selection. A listener that stays must read values that change when it is called.
 *
 * @param {Element} element
 * @param {...(Child | Child[])} children
 */
export function fill(element, ...children) {
  const wanted = nodes(children);
  const present = [...element.childNodes];

  for (const [index, node] of wanted.entries()) {
    const old = present[index];
    if (old instanceof HTMLDetailsElement && node instanceof HTMLDetailsElement) {
      node.open = old.open;
    }

    if (!old) {
      element.append(node);
    } else if (!old.isEqualNode(node)) {
      morph(old, node);
    }
  }

  for (const old of present.slice(wanted.length)) {
    old.remove();
  }
}

/**
 * Makes a node look like another one.
 *
 * @param {ChildNode} old
 * @param {Node} node
 */
function morph(old, node) {
  if (
    !(old instanceof HTMLElement && node instanceof HTMLElement) ||
    old.tagName !== node.tagName ||
    old.matches(ACTIVE)
  ) {
    old.replaceWith(node);
    return;
  }

  for (const name of old.getAttributeNames()) {
    old.removeAttribute(name);
  }
  for (const name of node.getAttributeNames()) {
    old.setAttribute(name, node.getAttribute(name) ?? '');
  }
  fill(old, [...node.childNodes]);
}

/**
 * Name or text from outside: isolated from the direction of the text around it, and with visible
 * codes instead of invisible characters.
 *
 * @param {string} text
 */
export function name(text) {
  if (!INVISIBLE.test(text)) {
    return h('bdi', { class: 'name', title: text.length > LONG && text }, text);
  }

  const parts = text.split(INVISIBLE).map((part, at) => (at % 2 ? h('span', { class: 'code' }, code(part)) : part));
  return h('bdi', { class: 'name', title: 'This name has invisible characters, shown by their codes' }, parts);
}

/**
 * The same as plain text, for titles, buttons and attributes.
 *
 * @param {string} text
 */
export function plain(text) {
  return text.replace(new RegExp(INVISIBLE, 'gu'), code);
}

/**
 * Start of a name as plain text, for buttons and headings.
 *
 * @param {string} text
 */
export function short(text) {
  const chars = [...text];
  return plain(chars.length > LONG ? `${chars.slice(0, LONG - 1).join('')}…` : text);
}

/** @param {string} char */
function code(char) {
  return `[U+${(char.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, '0')}]`;
}

/**
 * Link to a page of the console.
 *
 * @param {string[]} path names, in any characters
 * @param {...(Child | Child[])} children
 */
export function link(path, ...children) {
  return h('a', { href: address(path) }, ...children);
}

/**
 * Address of a page of the console.
 *
 * @param {string[]} path
 * @param {Record<string, string>} [query]
 */
export function address(path, query = {}) {
  const search = new URLSearchParams(query).toString();
  return `#/${path.map(encodeURIComponent).join('/')}${search && `?${search}`}`;
}

/**
 * Text whose commands stand in backticks.
 *
 * @param {string} text
 */
export function withCommands(text) {
  return text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? h('code', {}, part) : part));
}

/**
 * Entry of a description list.
 *
 * @param {string} title
 * @param {...(Child | Child[])} value
 */
export function fact(title, ...value) {
  return h('div', {}, h('dt', {}, title), h('dd', {}, ...value));
}

/**
 * Input with its label.
 *
 * @param {string} label
 * @param {HTMLElement} input
 * @param {string} [hint]
 */
export function field(label, input, hint) {
  const described = hint === undefined ? null : h('span', { class: 'hint', id: `${input.id}-hint` }, hint);
  if (described) {
    input.setAttribute('aria-describedby', described.id);
  }
  return h('div', { class: 'field' }, h('label', { for: input.id }, label), input, described);
}

/**
 * Checkbox with its label.
 *
 * @param {Attributes} attributes of the input, with its `id`
 * @param {...Child} label
 */
export function checkbox(attributes, ...label) {
  const box = h('input', { type: 'checkbox', ...attributes });
  return h('div', {}, box, h('label', { for: box.id }, ...label));
}

/**
 * Reason why something can't be shown, as a paragraph.
 *
 * @param {unknown} error
 */
export function failure(error) {
  const message = error instanceof Error ? error.message : String(error);
  return h('p', { class: 'notice bad', role: 'alert' }, h('strong', {}, 'Not possible: '), plain(message));
}
