/** Messages of a room. A closed room stays subscribed, in order to count its unread messages. */
import { useEffect, useState } from 'react';
import { useClientEvent, useSubscription } from 'switchboard-client/react';
import { get, load, type Message, post, type Room } from './api.js';
import { Form } from './form.js';
import { Messages } from './messages.js';
import { Guests, Online } from './people.js';
import { describeTyping, useTypingSignal, useTypists } from './typing.js';

/** Number of messages that the page shows. */
const SHOWN = 100;

interface Props {
  room: Room;
  user: string;
  isOpen: boolean;
  /** Whether the tab is in view. */
  isVisible: boolean;
  onUnread: (topic: string, count: number) => void;
}

export function RoomPane({ room, user, isOpen, isVisible, onUnread }: Props) {
  const path = `rooms/${room.topic}`;
  const [messages, setMessages] = useState<Message[]>([]);
  const add = (more: Message[] | null) => setMessages((known) => merge(known, more ?? []));
  const [typists, setTyping] = useTypists();
  const mayType = (name: string) => name !== user && (!room.owner || room.members.includes(name));

  const { error, publish } = useSubscription(room.topic, {
    getToken: room.owner ? () => get<string>(`${path}/token`) : undefined,
    onSubscribed: async ({ resumed }) => {
      if (!resumed) add(await load<Message[]>(`${path}/messages`));
    },
    events: { message: (data) => add([data as Message]) },
    onPublication: ({ event, data, from }) => {
      if (event === 'typing' && mayType(from.user)) setTyping(from.user, data === true);
    },
  });
  const signalTyping = useTypingSignal((isTyping) => publish('typing', isTyping, { volatile: true }));

  const read = useReadMark(room, isOpen && isVisible ? messages.at(-1)?.id : undefined);
  const unread = messages.filter((message) => message.id > read && message.user !== user).length;
  useEffect(() => onUnread(room.topic, unread), [onUnread, room.topic, unread]);

  if (!isOpen) return null;
  return (
    <>
      <main>
        <h2>{room.name}</h2>
        <Messages messages={messages} user={user} read={read} />
        <p className="typing" aria-live="polite">{describeTyping(typists)}</p>
        {error && <p role="alert">{error.message}</p>}
        <Form path={`${path}/messages`} label="Message" button="Send" onEdit={(draft) => signalTyping(draft !== '')} />
      </main>
      <aside>
        <Online topic={room.topic} />
        {room.owner === user && <Guests path={path} guests={room.members.filter((name) => name !== user)} />}
      </aside>
    </>
  );
}

/** A message can be both pushed and loaded, in any order. */
function merge(known: Message[], more: Message[]): Message[] {
  const byId = new Map([...known, ...more].map((message) => [message.id, message]));
  return [...byId.values()].sort((a, b) => a.id - b.id).slice(-SHOWN);
}

/** ID of the last message that the user has read in any tab. `inView` moves it forward. */
function useReadMark(room: Room, inView = 0): number {
  const [latest, setLatest] = useState(0);
  const read = Math.max(room.read, latest);

  useClientEvent('push', ({ event, data }) => {
    if (event !== 'read') return;
    const { topic, id } = data as { topic: string; id: number };
    if (topic === room.topic) setLatest((known) => Math.max(known, id));
  });

  useEffect(() => {
    if (inView <= read) return;
    setLatest(inView);
    // After a failure the messages are unread again at the next reload, which does no harm.
    void post(`rooms/${room.topic}/read`, { id: inView });
  }, [room.topic, inView, read]);

  return read;
}
