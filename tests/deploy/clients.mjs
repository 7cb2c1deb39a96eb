// Usage: node --experimental-websocket clients.mjs URL USER=TOKEN...
//
// One JavaScript client for each user. Prints a JSON line for each of their events.

import { Switchboard } from '../../clients/js/dist/switchboard.js';

const [url = '', ...users] = process.argv.slice(2);

/** @type {(line: object) => void} */
const print = (line) => console.log(JSON.stringify(line));

for (const [user, token] of users.map((entry) => entry.split('='))) {
  const client = new Switchboard(url, { token });
  client.on('push', ({ data }) => print({ user, event: 'push', data }));
  client.on('connected', ({ gateway, missed }) => print({ user, event: 'connected', gateway, missed }));
  client.on('disconnected', ({ code, reason }) => print({ user, event: 'disconnected', code, reason }));
  client.on('error', ({ message }) => console.error(new Date(), user, message));
  client.connect();
}
