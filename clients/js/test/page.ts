/**
 * Page in Chromium that can be frozen. Playwright emulates the focus of its own pages, and these
 * stay visible and awake, so this page has a browser context that Playwright does not know.
 */

import { chromium } from 'playwright-core';

const QUIET = ['--disable-background-networking', '--disable-component-update', '--disable-sync'];
export const ARGS = [...QUIET, '--no-first-run', '--disable-quic', '--no-sandbox'];

/** Message of the DevTools protocol: an event, or the answer to a command. */
interface Message {
  id?: number;
  error?: { message: string };
  method?: string;
  params?: { args?: { value: string }[]; exceptionDetails?: object };
}

export interface Page {
  /** Sends a command of the DevTools protocol, and waits until it is done. */
  send: (method: string, params?: object) => Promise<void>;
  close: () => Promise<void>;
}

/** Opens an empty page. `print` gets what the page writes to the console, and its errors. */
export async function openPage(executablePath: string, print: (line: string) => void): Promise<Page> {
  const browser = await chromium.launch({ executablePath, args: ARGS });
  const tools = await browser.newBrowserCDPSession();
  const { browserContextId } = await tools.send('Target.createBrowserContext');
  const { targetId } = await tools.send('Target.createTarget', { url: 'about:blank', browserContextId });
  const { sessionId } = await tools.send('Target.attachToTarget', { targetId });
  const answers = new Map<number, (answer: Message) => void>();
  let lastId = 0;

  tools.on('Target.receivedMessageFromTarget', ({ message }) => {
    const { id, method, params, ...answer } = JSON.parse(message) as Message;
    if (id !== undefined) answers.get(id)?.(answer);
    else if (method === 'Runtime.consoleAPICalled') print(params?.args?.[0]?.value ?? '');
    else if (method === 'Runtime.exceptionThrown') print(JSON.stringify({ event: 'pageerror', value: params }));
  });

  const send = async (method: string, params: object = {}): Promise<void> => {
    const id = ++lastId;
    const answered = new Promise<Message>((resolve) => answers.set(id, resolve));
    await tools.send('Target.sendMessageToTarget', { sessionId, message: JSON.stringify({ id, method, params }) });
    const { error } = await answered;
    if (error) throw new Error(`${method}: ${error.message}`);
  };
  await send('Runtime.enable');
  await send('Network.enable');
  return { send, close: () => browser.close() };
}
