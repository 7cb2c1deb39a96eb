/** Components of a shared board, in which clients talk to each other. */

import { useEffect, useState } from 'react';
import { useClient, useEvents, useFollow, usePresence, useStatus, useSubscription } from 'switchboard-client/react';

export interface BoardProps {
  topic: string;
  status?: string;
  /** Whether the component with the earlier messages is mounted. */
  hasLog?: boolean;
  /** Users that each of several components follows. */
  friends?: (string | number)[][];
}

interface BoardEvents {
  line: string;
  cursor: number;
}

/** Shows the earlier messages, although the hook before has subscribed without asking for them. */
function Log({ topic }: { topic: string }) {
  const [lines, setLines] = useState<unknown[]>([]);
  usePresence(topic);
  useSubscription(topic, { last: 50, onPush: ({ data }) => { setLines((known) => [...known, data]); } });
  return <p id="log">{lines.join()}</p>;
}

function Friends({ users }: { users: (string | number)[] }) {
  return <p className="friends">{[...useFollow(users)].join()}</p>;
}

/** Shows the results of calls in an effect that runs before that of the provider. */
function Greeting() {
  const client = useClient();
  const [results, setResults] = useState<unknown[]>([]);
  useEffect(() => {
    const calls = [client.ready().then(() => 'ready'), client.send('join', 1)];
    const codes = calls.map((call) => call.catch((error: unknown) => (error as { code: string }).code));
    void Promise.all(codes).then((more) => { setResults((known) => [...new Set([...known, ...more])]); });
  }, [client]);
  return <p id="greeting">{results.join()}</p>;
}

export function Board({ topic, status, hasLog, friends = [] }: BoardProps) {
  const [heard, setHeard] = useState<string[]>([]);
  const hear = (text: string) => { setHeard((known) => [...known, text]); };
  useStatus(status && { text: status });
  useEvents<BoardEvents>({ line: hear });
  const { members } = useSubscription(`log:${topic}`, { presence: true });
  const { state, publish } = useSubscription<BoardEvents>(topic, {
    events: { line: hear },
    onPublication: ({ event, data, from }) => {
      if (event === 'cursor') hear(`${from.user} at ${String(data)}`);
    },
  });
  return (
    <>
      <Greeting />
      <p id="board">{state} {members.map(({ user }) => user).sort().join()}</p>
      <p id="heard">{heard.join()}</p>
      <button onClick={() => void publish('cursor', 7, { volatile: true })}>point</button>
      {hasLog && <Log topic={`log:${topic}`} />}
      {friends.map((users, index) => <Friends key={index} users={users} />)}
    </>
  );
}
