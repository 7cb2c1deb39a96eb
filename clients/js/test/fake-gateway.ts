/** Gateway of unit tests: fake sockets, and a clock that the test moves. */

import { afterEach, beforeEach, mock } from 'node:test';

import { type Continuity, type Options, type Subscription, Switchboard, type UserId } from 'switchboard-client';

import { fakeFetch, network } from './fake-fetch.js';

type Frame = Record<string, unknown>;
type Listener = (event: Frame) => void;

/** Fields that every `welcome` has. */
export const WELCOME = {
  type: 'welcome',
  user: 'alice',
  resumed: false,
  missed: false,
  heartbeat_ms: 25_000,
  timeout_ms: 10_000,
  frames_per_s: 100,
};

/** Sockets that the client has opened, the oldest first. */
export const sockets: FakeSocket[] = [];

export class FakeSocket {
  readyState = 1;
  readonly sent: Frame[] = [];
  /** Time of each sent frame. */
  readonly sentAt: number[] = [];
  readonly url: string;
  isClosed = false;
  closeCode: number | undefined;
  /** Number of sent frames that `confirmAll` has seen. */
  private answered = 0;
  onerror: Listener | undefined;
  onmessage: Listener | undefined;
  onclose: Listener | undefined;

  constructor(url: string) {
    this.url = url;
    sockets.push(this);
  }

  send(text: string): void {
    this.sent.push(JSON.parse(text) as Frame);
    this.sentAt.push(Date.now());
  }

  close(code?: number): void {
    this.closeCode = code;
    this.isClosed = true;
    this.readyState = 3;
  }

  /** Delivers frames to the client. */
  async receive(...frames: Frame[]): Promise<void> {
    for (const frame of frames) this.onmessage?.({ data: JSON.stringify(frame) });
    await settled();
  }

  /** Ends the connection from the side of the gateway. */
  async end(code: number, goodbye?: Frame): Promise<void> {
    if (goodbye) await this.receive({ type: 'goodbye', code, reason: 'word', after_ms: 0, reconnect: true, ...goodbye });
    this.readyState = 3;
    this.onclose?.({ code, reason: '' });
    await settled();
  }

  /** Asks for the `connect` frame, returns it, and welcomes the client. */
  async welcome(fields: Frame = {}): Promise<Frame | undefined> {
    await this.receive({ type: 'hello', heartbeat_ms: 25_000, timeout_ms: 10_000, frame_bytes_max: 65_536 });
    const connect = this.sent.at(-1);
    await this.receive({ ...WELCOME, connection: 'c-1', resume: 'again', ...fields });
    return connect;
  }

  /** Frames of one type that the client has sent. */
  frames(type: string): Frame[] {
    return this.sent.filter((frame) => frame.type === type);
  }

  /** Confirms the last request of this type. */
  async confirm(type: string, fields: Frame = {}): Promise<void> {
    await this.receive({ type: 'ok', re: this.frames(type).at(-1)?.id, revision: 1, ...fields });
  }

  /** Answers the probe with which a returning client awaits the decisions of services. */
  async confirmProbe(): Promise<void> {
    await this.confirm('unsubscribe');
  }

  /** Answers all new requests, and those that follow. `refuse` may name the code of an error. */
  async confirmAll(refuse?: (request: Frame) => string | false): Promise<void> {
    await settled();
    for (let request; (request = this.sent[this.answered]); this.answered += 1) {
      if (request.type === 'connect' || request.id === undefined) continue;
      const code = refuse?.(request);
      await this.receive({ re: request.id, ...(code ? { type: 'error', code, temporary: false } : { type: 'ok' }) });
    }
  }
}

/** Gives each test of the file new sockets, a clock that it moves, and no chance. */
export function useFakeTime(): void {
  beforeEach(() => {
    sockets.length = 0;
    network.reset();
    mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'Date'], now: 1e12 });
    mock.method(Math, 'random', () => 0.5);
  });
  afterEach(() => {
    mock.restoreAll();
    mock.timers.reset();
  });
}

/** Token that expires after this time. */
export function jwt(lifetimeS: number, claims: Frame = {}): string {
  const payload = JSON.stringify({ sub: 'älice', exp: Date.now() / 1000 + lifetimeS, ...claims });
  return `e30.${Buffer.from(payload).toString('base64url')}.signature`;
}

/** Breaks the connection, and waits for the next socket. */
export async function reconnect(): Promise<void> {
  const lost = latest();
  await lost.end(1006);
  while (latest() === lost) await pass(250);
}

/** Delivers these pushes, one every 20 ms. */
export async function stream(first: number, last: number): Promise<void> {
  for (let seq = first; seq <= last; seq += 1) {
    await latest().receive(push(seq));
    await pass(20);
  }
}

/** Records `resumed` and `missed` of each `connected` or `subscribed` as one word. */
export function continuity(source: Switchboard | Subscription): string[] {
  const words: string[] = [];
  const record = ({ resumed, missed }: Continuity) => words.push(`${resumed ? 'resumed' : ''}${missed ? 'missed' : ''}` || 'new');
  if (source instanceof Switchboard) source.on('connected', record);
  else source.on('subscribed', record);
  return words;
}

/** Runs all promises that can go on. */
export async function settled(): Promise<void> {
  for (let turn = 0; turn < 40; turn += 1) await Promise.resolve();
}

/** Moves the clock. */
export async function pass(ms: number): Promise<void> {
  mock.timers.tick(ms);
  await settled();
}

/** Socket that the client opened last. */
export function latest(): FakeSocket {
  const socket = sockets.at(-1);
  if (!socket) throw new Error('the client has opened no socket');
  return socket;
}

/** Starts a client and records its events. */
export async function start(options: Options<UserId> = {}, url: string | string[] = 'ws://one/ws'): Promise<[Switchboard, string[]]> {
  const client = new Switchboard(url, { user: 'alice', WebSocket: FakeSocket, fetch: fakeFetch, ...options });
  const events: string[] = [];
  client.on('connecting', ({ code }) => events.push(`connecting ${String(code)}`));
  client.on('connected', ({ resumed }) => events.push(resumed ? 'resumed' : 'connected'));
  client.on('disconnected', ({ code }) => events.push(`disconnected ${String(code)}`));
  client.on('error', ({ code }) => events.push(`error ${code}`));
  client.on('push', ({ data }) => events.push(`push ${String(data)}`));
  client.connect();
  await pass(0);
  return [client, events];
}

/** Builds a push. */
export function push(seq: number, fields: Frame = {}): Frame {
  return { type: 'push', seq, id: `m-${String(seq)}`, data: seq, ...fields };
}

/** Builds a stored push, of the inbox or of a topic. */
export function stored(seq: number, topic?: string): Frame {
  return push(seq, { topic, position: `p${String(seq)}` });
}
