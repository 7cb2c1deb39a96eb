/** The part of the JavaScript client that the test client uses. */

export interface Push {
  id: string;
  event: string | undefined;
  data: unknown;
}

export interface Events {
  connected: { connection: string; user: string; gateway: string };
  disconnected: { code: number; reason: string };
  error: Error;
  push: Push;
}

export class Switchboard {
  constructor(url: string, options: { user?: string; token?: string; transports: ['websocket'] });
  on<K extends keyof Events>(event: K, listener: (value: Events[K]) => void): unknown;
  handle(event: string, handler: (data: unknown) => unknown): unknown;
  connect(): Promise<unknown> | void;
  disconnect(): void;
}
