/** Login, and the client of the user. */
import { StrictMode, useCallback, useEffect, useRef, useState } from 'react';
import { createRoot } from 'react-dom/client';
import { Switchboard } from 'switchboard-client';
import { SwitchboardProvider } from 'switchboard-client/react';
import { get, load, type Session } from './api.js';
import { Chat, type ChatProps, Title } from './chat.js';
import { Form } from './form.js';

function App() {
  const [session, setSession] = useState<Session | null>();
  const requests = useRef(0);

  // Only the newest request counts: an older one may describe the former user.
  const reload = useCallback(() => {
    const request = ++requests.current;
    void load<Session>('session').then((loaded) => {
      if (request === requests.current) setSession(loaded);
    });
  }, []);
  useEffect(reload, [reload]);

  // With the key, each login gets a new client and new state.
  if (session) return <Connection key={session.device} session={session} reload={reload} />;
  return (
    <div className="login">
      <Title />
      <p>{session === undefined ? 'Loading…' : 'Any name will do. A private window can be a second user.'}</p>
      {session === null && <Form path="login" label="Your name" button="Log in" onDone={reload} />}
    </div>
  );
}

function Connection({ session, reload }: ChatProps) {
  const [client] = useState(() => new Switchboard(session.urls, { getToken: () => get<string>('token') }));
  return (
    <SwitchboardProvider client={client}>
      <Chat session={session} reload={reload} />
    </SwitchboardProvider>
  );
}

createRoot(document.body.appendChild(document.createElement('div'))).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
