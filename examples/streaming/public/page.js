/** Page that shows a streamed answer, whole and in order. */
import { Switchboard } from 'switchboard-client';

/** @import { Piece } from '../server.js' */

const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
let shown = { answer: 0, text: '', done: false };
/** Pieces that begin after the end of the shown text. @type {Piece[]} */
let early = [];

const client = new Switchboard(await load('urls'), { getToken: () => get('token') });
client.on('push', ({ data }) => add(/** @type {Piece} */ (data)));
client.on('connecting', () => note('Connecting…'));
client.on('disconnected', ({ reason }) => note(`Disconnected: ${reason}`));
client.on('connected', async ({ gateway, resumed, missed }) => {
  note(`${resumed ? 'Resumed at' : missed ? 'Missed pieces, and connected to' : 'Connected to'} ${gateway}`);
  if (resumed) return;
  const soFar = await load('answer');
  if (soFar) add(soFar);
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
 * Shows the new part of a piece. Pushed and loaded pieces overlap, and come in any order.
 * @param {Piece} piece
 */
function add(piece) {
  if (piece.answer < shown.answer) return;
  if (piece.answer > shown.answer) [shown, early] = [{ answer: piece.answer, text: '', done: false }, []];
  const pieces = [...early, piece].sort((a, b) => a.offset - b.offset);
  early = [];
  for (const next of pieces) {
    if (next.offset > shown.text.length) {
      early.push(next);
    } else {
      shown.text += next.text.slice(shown.text.length - next.offset);
      shown.done ||= next.done;
    }
  }
  element('answer').textContent = shown.text;
  element('answer').ariaBusy = String(!shown.done);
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

/**
 * Repeats `get` until the back end answers, because the client reports each loss only once.
 * @param {string} path
 */
async function load(path) {
  for (;;) {
    try {
      return await get(path);
    } catch {
      note('Waiting for the server…');
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}
