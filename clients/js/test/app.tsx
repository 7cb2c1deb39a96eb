/** React application in StrictMode. The test changes its properties with `render`. */

import { StrictMode, useState } from 'react';
import { createRoot } from 'react-dom/client';
import { Switchboard, type Transport } from 'switchboard-client';
import { SwitchboardProvider, useClientEvent, useConnectionState, useHandler, usePresence, useSubscription } from 'switchboard-client/react';

import { Board, type BoardProps } from './board.js';

export interface AppProps {
  urls: string[];
  token: string;
  transports: Transport[] | undefined;
  /** Topic of each panel, by its ID. */
  panels: Record<string, string | null>;
  history?: { topic: string; presence: boolean } | undefined;
  board?: BoardProps | undefined;
}

/** Words on the page, which a reload does not keep. */
function useWords(): [string, (word: unknown) => void] {
  const [words, setWords] = useState('');
  return [
    words,
    (word) => {
      setWords((earlier) => `${earlier} ${String(word)}`);
    },
  ];
}

function Panel({ id, topic }: { id: string; topic: string | null }) {
  const [words, add] = useWords();
  const { state, error } = useSubscription(topic, {
    onPush: ({ data }) => {
      add(data);
    },
    onSubscribed: ({ resumed, missed }) => {
      if (!resumed) add(missed ? 'missed' : 'load');
    },
  });
  useHandler(topic, (data) => `${String(data)} ${id}${words}`);
  return <p id={id}>{error?.code ?? state}{words}</p>;
}

/** Panel of a topic with stored messages. */
function History({ topic, presence }: { topic: string; presence: boolean }) {
  const [words, add] = useWords();
  const { members } = useSubscription(topic, {
    last: 2,
    presence,
    onPush: ({ data }) => {
      add(data);
    },
    onGap: ({ reason }) => {
      add(reason);
    },
  });
  return <p>{members.length} here{words}</p>;
}

function Header() {
  const [words, add] = useWords();
  useClientEvent('push', ({ topic, data }) => {
    if (!topic) add(data);
  });
  const users = usePresence('lobby').map(({ user }) => user);
  return <p id="header">{useConnectionState()} {users.sort().join()}{words}</p>;
}

function App({ urls, token, transports, panels, history, board }: AppProps) {
  const [client] = useState(() => new Switchboard(urls, { token, transports }));
  return (
    <SwitchboardProvider client={client}>
      <Header />
      {Object.entries(panels).map(([id, topic]) => <Panel key={id} id={id} topic={topic} />)}
      {history && <History {...history} />}
      {board && <Board {...board} />}
    </SwitchboardProvider>
  );
}

const root = createRoot(document.body.appendChild(document.createElement('main')));

function render(props: AppProps): void {
  root.render(<StrictMode><App key={props.token} {...props} /></StrictMode>);
}

declare global {
  var render: (props: AppProps) => void;
}

globalThis.render = render;
