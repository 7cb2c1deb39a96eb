/** Application that the compiler checks with the types of the ES module. */

import { HandlerError, type Push, type Subscription, Switchboard, SwitchboardError } from 'switchboard-client';
import { WebSocket as NodeWebSocket } from 'ws';

export const client = new Switchboard(['wss://one.example/ws', 'wss://two.example/ws'], {
  getToken: async () => (await fetch('/token')).text(),
  topics: ['news'],
  WebSocket: NodeWebSocket,
});

export const inBrowser = new Switchboard('wss://one.example/ws', { user: 'alice', WebSocket });

client.on('push', ({ event, data, reply }: Push) => {
  reply([event, data]);
});
client.on('error', (error) => error instanceof SwitchboardError && error.temporary);
// @ts-expect-error: there is no such event.
client.on('message', () => undefined);

export const removeHandler: () => void = client.handle('add', ({ a, b }: { a: number; b: number }, { signal }) => {
  if (signal.aborted) throw new HandlerError('late', 'too late', { a });
  return a + b;
});
// @ts-expect-error: the payload is unknown.
client.handle('add', (data) => data.a);

export const room: Subscription = client.subscribe('room:7', { presence: true });
export const users: string[] = [...room.presence.values()].map(({ user }) => user);
