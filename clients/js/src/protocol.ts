/** Frames of gateways, and the rules of close codes. */

import type { GapEvent, Member, Sender } from './types.js';

/** Announcement that the gateway is going to close the connection. */
export interface GoodbyeFrame {
  type: 'goodbye';
  code: number;
  reason: string;
  message?: string | null;
  reconnect: boolean;
  after_ms: number;
  redirect?: string | null;
}

export interface WelcomeFrame {
  type: 'welcome';
  connection: string;
  user: string;
  gateway: string;
  revision: number;
  resume?: string | null;
  resumed: boolean;
  missed: boolean;
  heartbeat_ms: number;
  timeout_ms: number;
  /** Present if the client gets calls. */
  answer_bytes_max?: number;
  /** Limit of the client's frames. */
  frames_per_s: number;
  warning?: string;
}

export interface CallFrame {
  type: 'call';
  id: string;
  event: string;
  data: unknown;
  timeout_ms: number;
}

/** End of a call whose caller waits no more. */
export interface CancelFrame {
  type: 'cancel';
  id: string;
  reason: 'timeout' | 'cancelled';
}

export interface PushFrame {
  type: 'push';
  seq: number;
  id: string;
  topic?: string;
  event?: string;
  data?: unknown;
  data_b64?: string;
  ack?: boolean;
  /** Present if the message is stored. */
  position?: string;
  at?: string;
  from?: Sender;
  /** Whether the push stands outside the numbering. It repeats the `seq` of the push before it. */
  volatile?: boolean;
}

export interface GapFrame {
  type: 'gap';
  topic?: string;
  position?: string;
  reason: GapEvent['reason'];
}

/** Frame that belongs to the inbox or, with `topic`, to a topic. */
export type StreamFrame =
  | PushFrame
  | GapFrame
  | { type: 'synced'; topic?: string; position?: string; recovered: boolean }
  | { type: 'position'; topic?: string; position: string };

/** Whether a frame moves the position in its stream. */
export function isStored(frame: StreamFrame): boolean {
  return frame.type !== 'push' || !!frame.position;
}

/** Subscriber. After a resume it names the connection whose place it takes. */
export type PresenceEntry = Member & { replaces?: string };

export interface PresenceFrame {
  type: 'presence';
  topic: string;
  state?: Record<string, PresenceEntry>;
  joins?: Record<string, PresenceEntry>;
  leaves?: Record<string, Member>;
  count?: number;
}

/** Decision of a service about the topics of this client. */
export interface TopicsFrame {
  type: 'subscribed' | 'unsubscribed';
  topics: string[];
  warning?: string;
}

export interface OkFrame {
  type: 'ok';
  re: number;
  revision: number;
  data?: unknown;
  /** Sentence for the developer about a request that probably has another effect than intended. */
  warning?: string;
}

export interface ErrorFrame {
  type: 'error';
  /** ID of the request, or of the call whose answer is refused. */
  re?: number | string | null;
  code: string;
  message: string;
  temporary: boolean;
}

export type Frame =
  | { type: 'hello'; frame_bytes_max: number }
  | { type: 'ping' }
  | { type: 'rebound'; connection: string; revision: number }
  | { type: 'users'; online: string[]; offline: string[]; revision: number }
  | WelcomeFrame
  | CallFrame
  | CancelFrame
  | StreamFrame
  | PresenceFrame
  | TopicsFrame
  | OkFrame
  | ErrorFrame
  | GoodbyeFrame;

export const BAD_PROTOCOL = 4000;
export const UNAUTHORIZED = 4001;
export const SUPERSEDED = 4004;
export const CONNECT_TIMEOUT = 4008;
export const NO_PONG = 4108;
export const DRAIN = 4200;
export const TOKEN_EXPIRED = 4202;

/** Close code of a client that is going to resume. */
export const WILL_RESUME = 4200;

/** Close code of a page that goes away. It resumes only after a reload, or from the cache. */
export const PAGE_HIDDEN = 4210;

/** First close code after which a client reconnects, with backoff. */
export const WITH_BACKOFF = 4100;

/** First close code after which a client reconnects at once. */
export const AT_ONCE = 4200;

/** First close code that only services use. */
export const OF_SERVICES = 4300;
