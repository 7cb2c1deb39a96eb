/**
 * Usage: node clients.js CLIENT_MODULE NAME=URL...
 *
 * Clients outside of a browser. The first word of a name is its kind.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { io } from 'socket.io-client';
import { WebSocket } from 'ws';
import { follow } from './report.js';

/** @typedef {(name: string, url: string, report: (line: import('./report.js').Line) => void) => void} Kind */

const RECONNECT_MS = 200;
const VISIT_MS = 500;

const [module = '', ...clients] = process.argv.slice(2);

/** @type {typeof import('switchboard-client')} */
const { Switchboard } = await import(module);

/**
 * Client of examples/own-servers/node.
 * @type {Kind}
 */
function chat(name, url, report) {
  const socket = new WebSocket(`${url}/?user=${name}&room=1`);
  socket.on('open', () => report({ event: 'began' }));
  socket.on('message', (text) => {
    const { event, data } = JSON.parse(`${text}`);
    if (event === 'missed') report({ event: 'fault', what: 'has missed pushes' });
    else if (event !== 'welcome') report({ event: 'push', data });
  });

  socket.on('error', (error) => console.error(name, error.message));
  socket.on('close', () => setTimeout(chat, RECONNECT_MS, name, url, report));
}

/** @type {Kind} */
function socketIo(user, url, report) {
  const socket = io(url, { auth: { user }, transports: ['websocket'], forceNew: true });
  socket.on('connect', () => report({ event: 'began' }));
  socket.on('number', (data) => report({ event: 'push', data }));
}

/**
 * Guests who come and go, also while others move.
 * @param {string} url
 */
async function visitors(url) {
  for (;;) {
    const client = new Switchboard(url, { user: 'guest', WebSocket });
    client.on('error', () => {});
    client.connect();
    await sleep(VISIT_MS);
    client.disconnect();
  }
}

/** @type {Record<string, Kind>} */
const KINDS = {
  socket: (user, url, report) => follow(new Switchboard(url, { user, WebSocket }), report),
  stream: (user, url, report) => follow(new Switchboard(url, { user, transports: ['sse'] }), report),
  guest: (_, url, report) => follow(new Switchboard(url, { user: 'guest', WebSocket }), report),
  visitors: (_, url) => void visitors(url),
  chat,
  io: socketIo,
};

for (const entry of clients) {
  const [, name = '', kind = '', url = ''] = /^((\w+).*?)=(.*)/.exec(entry) ?? [];
  KINDS[kind]?.(name, url, (line) => console.log(JSON.stringify({ name, ...line })));
}
