/**
 * Choice of the transport. WebSockets count as blocked if one fails or stays silent, an event
 * stream from the same address then works, and a WebSocket still does not. A gateway that is down
 * fails both, and credentials are sent only after the choice.
 */

import { broken, type Channel, type ChannelOwner, type Dial, type CloseInfo } from './channel.js';
import { BLOCKED_MS, UPGRADE_MS } from './limits.js';
import type { Frame } from './protocol.js';
import { openEventStream } from './sse.js';
import { after, nothing } from './timers.js';
import type { Options, UserId } from './types.js';
import { openWebSocket } from './websocket.js';

const TRANSPORTS = ['websocket', 'sse'];

/** Returns the `Dial` of one client. It throws if the platform has none of the transports. */
export function createDial(options: Options<UserId>, timeoutMs: number): Dial {
  const { transports = TRANSPORTS } = options;
  if (!transports.length || transports.some((name) => !TRANSPORTS.includes(name))) {
    throw new TypeError('transports are websocket and sse');
  }

  let blockedUntil = 0;
  const blocked = (): void => {
    blockedUntil = Date.now() + BLOCKED_MS;
  };

  return (url, owner) => {
    const scope = globalThis as Partial<typeof globalThis>;
    // The `fetch` of React Native has no streams.
    const { WebSocket = scope.WebSocket, fetch = scope.ReadableStream && scope.fetch } = options;
    const socket = transports.includes('websocket') && WebSocket && ((to: ChannelOwner) => openWebSocket(WebSocket, url, to));
    const stream = transports.includes('sse') && fetch && ((to: ChannelOwner) => openEventStream(fetch, url, to));

    if (!socket || !stream) {
      if (socket) return socket(owner);
      if (stream) return stream(owner);
      throw new Error(`the option ${transports.includes('websocket') ? 'WebSocket' : 'fetch'} is missing`);
    }

    const until = blockedUntil;
    if (Date.now() >= until) return race(socket, stream, Math.min(UPGRADE_MS, timeoutMs / 4), blocked, owner);

    // The verdict stands only if the stream works: this may be another network.
    blockedUntil = 0;
    return stream({
      ...owner,
      _received(frame) {
        blockedUntil ||= until;
        owner._received(frame);
      },
    });
  };
}

type Open = (owner: ChannelOwner) => Channel;

/** Opens a WebSocket, and an event stream if that fails or has not greeted after `waitMs`. */
function race(openSocket: Open, openStream: Open, waitMs: number, blocked: () => void, owner: ChannelOwner): Channel {
  let socket: Channel;
  let stream: Channel | undefined;
  let chosen: Channel | undefined;
  let socketEnd: CloseInfo | undefined;
  let streamEnd: Partial<CloseInfo> | undefined;
  /** First frame of the stream. No other one follows before the answer, except a refusal. */
  let hello: Frame | undefined;

  const choose = (winner: Channel, loser?: Channel): void => {
    stopWait();
    chosen = winner;
    channel._transport = winner._transport;
    loser?._close();
  };

  const fallBack = (): void => {
    if (!stream || !hello) return;
    choose(stream, socket);
    blocked();
    owner._received(hello);
  };

  const socketOwner: ChannelOwner = {
    _received(frame) {
      if (!chosen) choose(socket, stream);
      owner._received(frame);
    },
    _ended(ending) {
      socketEnd = ending;
      // Only a gateway names other gateways.
      if (chosen ?? streamEnd ?? ending._gateways) fail(ending);
      else if (hello) fallBack();
      else tryStream();
    },
  };

  const fail = (ending: CloseInfo): void => {
    channel._close();
    owner._ended({ ...ending, ...(chosen ? {} : streamEnd) });
  };

  const streamFailed = (news: Partial<CloseInfo>): void => {
    stopWait();
    stream?._close();
    streamEnd = news;
    if (socketEnd) fail(socketEnd);
  };

  const streamOwner: ChannelOwner = {
    _received(frame) {
      if (chosen) {
        owner._received(frame);
      } else if (frame.type === 'goodbye') {
        streamFailed({ ...broken(frame.message ?? frame.reason), _gateways: frame.redirect ? [frame.redirect] : undefined });
      } else if (!hello) {
        hello = frame;
        // The gateway may have started between the two requests.
        if (socketEnd) socket = openSocket(socketOwner);
        socketEnd = undefined;
        stopWait = after(waitMs, fallBack);
      }
    },
    _ended(ending) {
      if (chosen) owner._ended(ending);
      else streamFailed({});
    },
  };

  const tryStream = (): void => {
    stopWait();
    stream ??= openStream(streamOwner);
  };

  const channel: Channel = {
    _transport: 'websocket',
    _send: (text) => !!chosen?._send(text),
    _close(code, isSilent) {
      stopWait();
      for (const opened of [socket, stream]) opened?._close(code, isSilent);
    },
  };

  let stopWait = nothing;
  socket = openSocket(socketOwner);
  stopWait = after(waitMs, tryStream);
  return channel;
}
