/** Frame of the chat: the connection, the status of the user, and the rooms. */
import { useCallback, useState, useSyncExternalStore } from 'react';
import { useClientEvent, useConnectionState, useEvents, useStatus } from 'switchboard-client/react';
import type { Room, Session } from './api.js';
import { Form } from './form.js';
import { RoomPane } from './room.js';

export interface ChatProps {
  session: Session;
  reload: () => void;
}

export function Chat({ session: { user, rooms }, reload }: ChatProps) {
  const [chosen, choose] = useState<string>();
  const open = rooms.find((room) => room.topic === chosen) ?? rooms[0];
  const [unread, setUnread] = useState<Record<string, number>>({});
  const countUnread = useCallback((topic: string, count: number) => setUnread((all) => ({ ...all, [topic]: count })), []);

  const [isAway, setAway] = useState(false);
  const isVisible = useSyncExternalStore(watchVisibility, () => !document.hidden);
  useStatus(isAway || !isVisible ? 'away' : null);

  useEvents({ rooms: reload });
  useClientEvent('connected', ({ resumed }) => {
    if (!resumed) reload();
  });
  // A logout in another tab closes this connection, too.
  useClientEvent('disconnected', reload);

  return (
    <div className="chat">
      <header>
        <Title />
        <Gateway />
      </header>
      <nav>
        <h3>Rooms</h3>
        {rooms.map((room) => (
          <RoomButton key={room.topic} room={room} isOpen={room === open} unread={unread[room.topic]} onClick={choose} />
        ))}
        <Form path="rooms" label="New private room" button="Add" />
      </nav>
      {/* A removal ends a subscription. With this key, a new invitation starts a new one. */}
      {rooms.map((room) => (
        <RoomPane
          key={room.invitation ?? room.topic}
          room={room}
          user={user}
          isOpen={room === open}
          isVisible={isVisible}
          onUnread={countUnread}
        />
      ))}
      <footer>
        <b>{user}</b>
        <label>
          <input type="checkbox" checked={isAway} onChange={({ target }) => setAway(target.checked)} /> Away
        </label>
        <Form path="logout" button="Log out" onDone={reload} />
      </footer>
    </div>
  );
}

export function Title() {
  return (
    <h1>
      <img src="icon.svg" alt="" width="26" height="26" /> Switchboard <span>chat</span>
    </h1>
  );
}

interface RoomButtonProps {
  room: Room;
  isOpen: boolean;
  unread?: number;
  onClick: (topic: string) => void;
}

function RoomButton({ room, isOpen, unread = 0, onClick }: RoomButtonProps) {
  return (
    <button aria-current={isOpen} onClick={() => onClick(room.topic)}>
      <span>{room.name}</span> {room.owner && <small>private</small>}
      {unread > 0 && <b aria-label={`${unread} unread`}>{unread > 99 ? '99+' : unread}</b>}
    </button>
  );
}

function Gateway() {
  const state = useConnectionState();
  const [gateway, setGateway] = useState('');
  useClientEvent('connected', (event) => setGateway(event.gateway));
  const text = { connected: `Connected to ${gateway}`, connecting: 'Connecting…', disconnected: 'Disconnected' }[state];
  return <p role="status" className={state}>{text}</p>;
}

function watchVisibility(changed: () => void) {
  document.addEventListener('visibilitychange', changed);
  return () => document.removeEventListener('visibilitychange', changed);
}
