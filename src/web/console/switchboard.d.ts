/** The part of the JavaScript client that the test client uses. */

export interface Push {
  id: string;
  event: string | undefined;
  topic: string | undefined;
  data: unknown;
}

export interface Events {
  connected: { connection: string; user: string; gateway: string };
  connecting: { code: number; reason: string };
  disconnected: { code: number; reason: string };
  error: Error;
  push: Push;
}

export interface Options {
  user?: string;
  token?: string;
  device?: string;
  inbox: { confirm: boolean };
  WebSocket: typeof WebSocket;
  transports: ['websocket'];
}

export interface Subscription {
  on(event: 'subscribed', listener: () => void): unknown;
  on(event: 'error', listener: (error: Error) => void): unknown;
}

export class Switchboard {
  constructor(url: string, options: Options);
  subscribe(topic: string): Subscription;
  unsubscribe(topic: string): void;
  on<K extends keyof Events>(event: K, listener: (value: Events[K]) => void): unknown;
  handle(event: string, handler: (data: unknown) => unknown): unknown;
  connect(): Promise<unknown> | void;
  disconnect(): void;
}
