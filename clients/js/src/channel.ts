/** Interface of the transports: frames to and from one gateway. */

import type { Frame } from './protocol.js';
import type { Transport } from './types.js';

/** End of a connection. */
export interface CloseInfo {
  code: number;
  reason: string;
  /** Time after which the gateway accepts the client again. */
  _afterMs?: number;
  /** Other gateways that accept clients. */
  _gateways?: string[] | undefined;
}

export interface Channel {
  _transport: Transport;
  /** Sends the text of a frame. Returns whether the channel is open. */
  _send(text: string): boolean;
  /** Closes the channel. Its owner hears no more of it. */
  _close(code?: number, isSilent?: boolean): void;
}

/** No call comes before the channel is returned, or after its end. */
export interface ChannelOwner {
  _received(frame: Frame): void;
  _ended(ending: CloseInfo): void;
}

/** Opens a channel to the gateway with this WebSocket URL. */
export type Dial = (url: string, owner: ChannelOwner) => Channel;

/** End without a close code. */
export function broken(reason: string): CloseInfo {
  return { code: 1006, reason };
}

/** Reads why a gateway refused the request, and which others accept clients. */
export async function readRefusal(status: number, retryAfter: unknown, read: () => Promise<string>): Promise<CloseInfo> {
  let answer: { error?: { message?: string }; gateways?: string[] } = {};
  try {
    answer = { ...(JSON.parse(await read()) as typeof answer) };
  } catch {
    // The response is that of a proxy.
  }

  const { error, gateways } = answer;
  return {
    ...broken(`status ${String(status)} ${error?.message ?? ''}`),
    _afterMs: gateways ? 0 : Number(retryAfter) * 1000 || 0,
    _gateways: gateways,
  };
}

/** Returns the size of a text in UTF-8. */
export function bytesOf(text: string): number {
  return encodeURIComponent(text).replace(/%../g, '.').length;
}
