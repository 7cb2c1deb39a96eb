/** Login, the client of the user, and the list of rooms. */
import { StrictMode, useCallback, useEffect, useRef, useState } from 'react';
import { createRoot } from 'react-dom/client';
import { Switchboard } from 'switchboard-client';
import { SwitchboardProvider, useClientEvent, useConnectionState } from 'switchboard-client/react';
import { get, load, type Room } from './api.js';
import { Form } from './form.js';
import { OpenRoom } from './room.js';

interface Session {
  user: string;
  device: string;
  rooms: Room[];
  urls: string[];
}

interface Props {
  session: Session;
  reload: () => void;
}

function App() {
  const [session, setSession] = useState<Session | null>();
  const requests = useRef(0);
  // Only the newest request counts: an older one may describe the former user.
  const reload = useCallback(() => {
    const request = ++requests.current;
    void load<Session>('session').then((loaded) => request === requests.current && setSession(loaded));
  }, []);
  useEffect(reload, [reload]);

  // With the key, each login gets a new client and new state.
  if (session) return <Connection key={session.device} session={session} reload={reload} />;
  if (session === undefined) return <p className="login">Loading…</p>;
  return (
    <div className="login">
      <h1>Chat</h1>
      <p>Any name will do. A private window can be a second user.</p>
      <Form path="login" label="Your name" button="Log in" onDone={reload} />
    </div>
  );
}

function Connection({ session, reload }: Props) {
  const [client] = useState(() => new Switchboard(session.urls, { getToken: () => get<string>('token') }));
  return (
    <SwitchboardProvider client={client}>
      <Chat session={session} reload={reload} />
    </SwitchboardProvider>
  );
}

function Chat({ session: { user, rooms }, reload }: Props) {
  const [topic, setTopic] = useState<string>();
  const open = rooms.find((room) => room.topic === topic) ?? rooms[0];
  const state = useConnectionState();
  useClientEvent('push', ({ event }) => event === 'rooms' && reload());
  useClientEvent('connected', ({ resumed }) => resumed || reload());
  // A removal ends the subscription, also if a new invitation keeps the room in the list.
  useClientEvent('unsubscribed', (left) => setTopic((chosen) => (chosen === left.topic ? undefined : chosen)));
  // A logout in another tab closes this connection, too.
  useClientEvent('disconnected', reload);

  return (
    <div className="chat">
      <nav>
        <h1>{user}</h1>
        <p role="status" className={state}>{state}</p>
        {rooms.map((room) => (
          <button key={room.topic} aria-current={room === open} onClick={() => setTopic(room.topic)}>
            {room.name} {room.members && <small>private</small>}
          </button>
        ))}
        <Form path="rooms" label="New private room" button="Add" />
        <Form path="logout" button="Log out" onDone={reload} />
      </nav>
      {open && <OpenRoom key={open.topic} room={open} user={user} />}
    </div>
  );
}

createRoot(document.body.appendChild(document.createElement('div'))).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
