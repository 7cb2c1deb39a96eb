/** Messages, presence and members of the open room. */
import { useState } from 'react';
import { useSubscription } from 'switchboard-client/react';
import { get, load, type Message, type Room } from './api.js';
import { Form } from './form.js';

/** Number of messages that the page shows. */
const SHOWN = 100;

/** A message can be both pushed and loaded, in any order. */
function merge(known: Message[], more: Message[]): Message[] {
  const byId = new Map([...known, ...more].map((message) => [message.id, message]));
  return [...byId.values()].sort((a, b) => a.id - b.id).slice(-SHOWN);
}

export function OpenRoom({ room, user }: { room: Room; user: string }) {
  const path = `rooms/${room.topic}`;
  const [messages, setMessages] = useState<Message[]>([]);
  const add = (more: Message[] | null) => setMessages((known) => merge(known, more ?? []));
  const { members: present, error } = useSubscription(room.topic, {
    presence: true,
    getToken: room.members && (() => get<string>(`${path}/token`)),
    onPush: ({ data }) => add([data as Message]),
    onSubscribed: ({ resumed }) => resumed || load<Message[]>(`${path}/messages`).then(add),
  });

  return (
    <>
      <main>
        <h2>{room.name}</h2>
        <div className="messages">
          <ol aria-label="Messages">
            {messages.map((message) => (
              <li key={message.id} className={message.user === user ? 'own' : undefined}>
                <b>{message.user}</b> <span dir="auto">{message.text}</span>
              </li>
            ))}
          </ol>
        </div>
        {error && <p role="alert">{error.message}</p>}
        <Form path={`${path}/messages`} label="Message" button="Send" />
      </main>
      <aside>
        <h3>Here now</h3>
        <ul aria-label="Here now" className="present">
          {present.map((member) => <li key={member.user}>{member.user}</li>)}
        </ul>
        {room.owner === user && <Guests path={path} guests={room.members?.filter((name) => name !== user)} />}
      </aside>
    </>
  );
}

function Guests({ path, guests = [] }: { path: string; guests?: string[] }) {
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
