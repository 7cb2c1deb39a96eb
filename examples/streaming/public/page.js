/** Page that shows a streamed answer, whole and in order. */
import { Switchboard } from 'switchboard-client';

/** @import { Transport } from 'switchboard-client' */
/** @import { Piece } from '../server.js' */

/** Number of stored pieces that a new page begins with: more than the longest answer. */
const PIECES = 12_000;

/** Time for which pieces are collected. A layout for each would make a slow device fall behind. */
const RENDER_MS = 50;

const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const chosen = /** @type {Transport | null} */ (new URLSearchParams(location.search).get('transport'));
let shown = 0;
/** Pieces that wait for `render`. @type {Piece[]} */
const pending = [];

const client = new Switchboard(await get('urls'), {
  getToken: () => get('token'),
  inbox: { last: PIECES },
  transports: chosen ? [chosen] : undefined,
});
client.on('push', ({ data }) => add(/** @type {Piece} */ (data)));
client.on('gap', ({ reason }) => note(`Pieces may be missing: ${reason}`));
client.on('connecting', () => note('Connecting…'));
client.on('disconnected', ({ reason }) => note(`Disconnected: ${reason}`));
client.on('connected', ({ gateway, resumed, transport }) => {
  note(`${resumed ? 'Resumed at' : 'Connected to'} ${gateway} by ${transport}`);
});
client.connect();

element('ask').addEventListener('submit', async (event) => {
  event.preventDefault();
  const body = JSON.stringify({ sentences: /** @type {HTMLInputElement} */ (element('sentences')).valueAsNumber });
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
  const response = await fetch('/api/answer', request).catch(() => undefined);
  if (!response?.ok) note('The server has not started an answer');
});
element('start').removeAttribute('disabled');

/**
 * Appends a piece. A newer answer replaces the text.
 * @param {Piece} piece
 */
function add(piece) {
  if (pending.push(piece) === 1) setTimeout(render, RENDER_MS);
}

function render() {
  for (const { answer, text, done } of pending.splice(0)) {
    if (answer < shown) continue;
    if (answer > shown) element('answer').replaceChildren();
    shown = answer;
    element('answer').append(text);
    element('answer').ariaBusy = String(!done);
  }
  // One text node is much quicker to lay out than thousands.
  element('answer').normalize();
}

/** @param {string} text */
function note(text) {
  const line = Object.assign(document.createElement('li'), { textContent: text });
  element('notes').replaceChildren(...[...element('notes').children].slice(-4), line);
}

/** @param {string} path */
async function get(path) {
  const response = await fetch(`/api/${path}`, { cache: 'no-store', signal: AbortSignal.timeout(10_000) });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}
