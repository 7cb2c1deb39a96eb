/** Page that shows a streamed answer, with the failures that it survived and the words it lost. */
import { Switchboard } from 'switchboard-client';
import { Answer } from './answer.js';
import { watchFailures } from './failures.js';
import { element, View } from './view.js';

/** @import { Transport } from 'switchboard-client' */
/** @import { Piece } from '../server.js' */

/** Number of stored pieces that a new page begins with: more than the longest answer. */
const PIECES = 12_000;

const urls = await get('urls');
const chosen = /** @type {Transport | null} */ (new URLSearchParams(location.search).get('transport'));
const client = new Switchboard(urls, {
  getToken: () => get('token'),
  inbox: { last: PIECES },
  transports: chosen ? [chosen] : undefined,
});

let answer = new Answer(0);
const view = new View();
const failures = watchFailures(client, urls.length, () => answer, show);

client.on('push', ({ data }) => {
  const piece = /** @type {Piece} */ (data);
  if (piece.answer > answer.id) answer = new Answer(piece.answer);
  if (piece.answer === answer.id) answer.add(piece);
  show();
});
client.on('gap', ({ reason }) => (element('problem').textContent = `The inbox has a gap: ${reason}.`));
client.on('connecting', () => showConnection('Connecting…'));
client.on('disconnected', ({ reason }) => showConnection(`Disconnected: ${reason}`));
client.on('connected', ({ gateway, transport }) => {
  showConnection(`Connected to ${gateway} by ${transport}`);
  element('gateway').textContent = gateway;
});
client.connect();

element('ask').addEventListener('submit', async (event) => {
  event.preventDefault();
  const body = JSON.stringify({ sections: /** @type {HTMLInputElement} */ (element('sections')).valueAsNumber });
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
  const response = await fetch('/api/answer', request).catch(() => undefined);
  element('problem').textContent = response?.ok ? '' : 'The server has not started an answer.';
});
element('start').removeAttribute('disabled');

function show() {
  view.show(answer, failures.filter((failure) => failure.answer === answer.id));
}

/** @param {string} text */
function showConnection(text) {
  Object.assign(element('connection'), { textContent: text, className: client.state });
}

/** @param {string} path */
async function get(path) {
  const response = await fetch(`/api/${path}`, { cache: 'no-store', signal: AbortSignal.timeout(10_000) });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}
