/** Page with the notices of a user, in React's StrictMode. With `manual`, a click confirms one. */
import { createElement, StrictMode, useState } from 'react';
import { createRoot } from 'react-dom/client';
import { Switchboard } from 'switchboard-client';
import { SwitchboardProvider, useClient, useConnectionState, useEvents } from 'switchboard-client/react';

/** @import { Push } from 'switchboard-client' */

const query = new URLSearchParams(location.search);
const client = new Switchboard(query.get('gateway') ?? '', {
  user: query.get('user') ?? '',
  transports: [query.get('transport') === 'sse' ? 'sse' : 'websocket'],
  inbox: { confirm: !query.has('manual') },
});

/** @param {{ push: Push }} props */
function Notice({ push: { data, position = '', at } }) {
  const provided = useClient();
  return createElement('li', { title: at, onClick: () => provided.confirm(position) }, String(data));
}

function Notices() {
  const [pushes, setPushes] = useState(/** @type {Push[]} */ ([]));
  useEvents({ notice: (_, push) => setPushes((known) => [...known, push]) });

  const notices = pushes.map((push, key) => createElement(Notice, { key, push }));
  return [createElement('p', { key: 'state' }, useConnectionState()), createElement('ol', { key: 'list' }, notices)];
}

const app = createElement(SwitchboardProvider, { client }, createElement(Notices));
createRoot(document.body.appendChild(document.createElement('main'))).render(createElement(StrictMode, {}, app));
