/** List of the messages of the open room. */
import { useState } from 'react';
import type { Message } from './api.js';

const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: 'short' });

export function Messages({ messages, user, read }: { messages: Message[]; user: string; read: number }) {
  // The line stays above the first message that was unread when the room was opened.
  const [firstUnread] = useState(() => messages.find((message) => message.id > read && message.user !== user));
  return (
    <div className="messages">
      <ol aria-label="Messages">
        {messages.map(({ id, user: author, text, at }) => (
          <li key={id} className={author === user ? 'own' : id === firstUnread?.id ? 'first-unread' : undefined}>
            <div>
              <b>{author}</b> <time dateTime={at} title={new Date(at).toLocaleString()}>{CLOCK.format(new Date(at))}</time>
              <p dir="auto">{text}</p>
            </div>
          </li>
        ))}
      </ol>
    </div>
  );
}
