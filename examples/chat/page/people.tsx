/** Presence and guests of the open room. */
import { useEffect, useState } from 'react';
import { useClient } from 'switchboard-client/react';
import { Form } from './form.js';

/** Each tab has its own status, and a user is away only if all of the user's tabs are. */
function useOnline(topic: string) {
  const client = useClient();
  const [online, setOnline] = useState<{ user: string; isAway: boolean }[]>([]);

  useEffect(() => {
    const room = client.subscribe(topic, { presence: true });
    const update = () => {
      const active = new Set([...room.presence.values()].filter(({ status }) => status !== 'away').map(({ user }) => user));
      setOnline([...room.members.keys()].sort().map((user) => ({ user, isAway: !active.has(user) })));
    };
    room.on('presence', update).on('members', update);
    return () => room.release();
  }, [client, topic]);

  return online;
}

export function Online({ topic }: { topic: string }) {
  const online = useOnline(topic);
  return (
    <>
      <h3>Online</h3>
      <ul aria-label="Online" className="online">
        {online.map(({ user, isAway }) => (
          <li key={user} className={isAway ? 'away' : undefined}>
            {user}
            {isAway && <small> away</small>}
          </li>
        ))}
      </ul>
    </>
  );
}

export function Guests({ path, guests }: { path: string; guests: string[] }) {
  return (
    <>
      <h3>Guests</h3>
      <ul aria-label="Guests" className="guests">
        {guests.map((guest) => (
          <li key={guest}>
            <span>{guest}</span> <Form path={`${path}/remove`} value={guest} button="Remove" />
          </li>
        ))}
      </ul>
      <Form path={`${path}/invite`} label="Name of a guest" button="Invite" />
    </>
  );
}
