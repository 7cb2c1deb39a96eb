/**
 * Client that reports its events as lines of JSON, in Node or in Chromium. The first argument is
 * `node` or the path of Chromium, the second one has the URLs and options. Lines on standard input
 * are commands for the page.
 */

import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { createInterface } from 'node:readline';

import { type Options, Switchboard } from 'switchboard-client';
import { WebSocket } from 'ws';

import { openPage } from './page.js';
import { transports } from './transport.js';

interface Settings {
  urls: string[];
  options: Options;
  /** Topic whose subscribers are reported. */
  room?: string;
  /** Topic with a stream. After a reload the page subscribes to it with a delay. */
  stream?: string;
}

type Report = (line: object) => void;

/** Starts a client. Runs in Node, and as text in the page. */
function follow(Client: typeof Switchboard, report: Report, { urls, options, room, stream }: Settings): void {
  const client = new Client(urls, options);
  for (const event of ['connecting', 'connected', 'disconnected', 'push', 'users'] as const) {
    client.on(event, (value) => {
      if (!stream || !('topic' in value && value.topic === stream)) report({ event, value });
    });
  }
  client.on('error', ({ code, message }) => {
    report({ event: 'error', value: { code, message } });
  });
  const subscription = room === undefined ? undefined : client.subscribe(room, { presence: true });
  subscription?.on('presence', () => {
    report({ event: 'presence', value: [...subscription.presence.values()].map(({ user }) => user).sort() });
  });
  const listen = (topic: string): void => {
    for (const event of ['subscribed', 'push'] as const) {
      client.subscribe(topic).on(event, (value) => {
        report({ event, value });
      });
    }
  };
  const isReload = performance.getEntriesByType('navigation').some((entry) => 'type' in entry && entry.type === 'reload');
  if (stream && isReload) client.once('connected', () => setTimeout(listen, 500, stream));
  else if (stream) listen(stream);
  client.connect();
}

/**
 * Returns the `Report` of a page. DevTools may lose the last lines of a page that goes away, so
 * lines have numbers, and the next page repeats them. On a busy machine it may be seconds behind.
 */
function reportInPage(): Report {
  const linesMax = 3000;
  const lines = JSON.parse(sessionStorage.getItem('lines') ?? '[]') as { number: number }[];
  for (const line of lines) console.log(JSON.stringify(line));
  let isLeaving = false;
  const save = (): void => {
    isLeaving = true;
    sessionStorage.setItem('lines', JSON.stringify(lines));
  };
  addEventListener('pagehide', save);
  return (fields) => {
    const line = { ...fields, number: (lines.at(-1)?.number ?? 0) + 1 };
    if (lines.push(line) > linesMax) lines.shift();
    if (isLeaving) save();
    console.log(JSON.stringify(line));
  };
}

type Commands = Record<string, () => Promise<unknown>>;

/** Serves a page with the client on a free port. */
async function servePage(settings: Settings): Promise<string> {
  const files: Record<string, [type: string, text: string]> = {
    '/': ['text/html', '<!doctype html><title>client</title><script type="module" src="/main.js"></script>'],
    '/switchboard.js': ['text/javascript', readFileSync('dist/switchboard.js', 'utf8')],
    '/main.js': [
      'text/javascript',
      `import { Switchboard } from '/switchboard.js';
      (${follow.toString()})(Switchboard, (${reportInPage.toString()})(), ${JSON.stringify(settings)});`,
    ],
  };
  const server = createServer((request, response) => {
    const [type, text] = files[request.url ?? ''] ?? ['text/plain', ''];
    response.setHeader('content-type', type);
    response.end(text);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return `http://127.0.0.1:${String((server.address() as AddressInfo).port)}/`;
}

/** Starts a client in a page, and returns the commands for it. */
async function followInPage(executablePath: string, settings: Settings): Promise<Commands> {
  let printed = 0;
  /** Lines that came before an earlier one. */
  const early = new Map<number, string>();
  const { send, close } = await openPage(executablePath, (line) => {
    const { number } = JSON.parse(line) as { number?: number };
    if (number === undefined) console.log(line);
    else if (number > printed) early.set(number, line);
    for (; early.has(printed + 1); early.delete(++printed)) console.log(early.get(printed + 1));
  });
  await send('Page.navigate', { url: await servePage(settings) });
  const connect = (offline: boolean) =>
    send('Network.emulateNetworkConditions', { offline, latency: 0, downloadThroughput: -1, uploadThroughput: -1 });
  return {
    // The page is hidden from then on, as a tab in the background.
    freeze: () => send('Page.setWebLifecycleState', { state: 'frozen' }),
    thaw: () => send('Page.setWebLifecycleState', { state: 'active' }),
    show: () => send('Emulation.setFocusEmulationEnabled', { enabled: true }),
    offline: () => connect(true),
    online: () => connect(false),
    reload: () => send('Page.reload'),
    exit: close,
  };
}

const [platform = '', text = ''] = process.argv.slice(2);
const settings = JSON.parse(text) as Settings;
settings.options.transports ??= transports;
const report: Report = (line) => {
  console.log(JSON.stringify(line));
};
let commands: Commands = {};
if (platform === 'node') {
  follow(Switchboard, report, { ...settings, options: { ...settings.options, WebSocket } });
} else {
  commands = await followInPage(platform, settings);
}
for await (const command of createInterface({ input: process.stdin })) {
  await commands[command]?.();
  report({ event: 'done', value: command });
}
await commands.exit?.();
process.exit();
