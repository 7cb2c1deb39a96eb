/** One WebSocket: frames and requests. */

import { createPushStream, type PushStream } from './acks.js';
import { connectionLost, SwitchboardError } from './errors.js';
import { type Liveness, measure, type Network, watchLiveness } from './liveness.js';
import type { ErrorFrame, Frame, GoodbyeFrame, OkFrame } from './protocol.js';
import { NO_PONG, WILL_RESUME } from './protocol.js';
import { after, nothing } from './timers.js';
import type { WebSocketConstructor } from './types.js';

/** Request that a gateway answers at once, and that changes nothing. */
export const PROBE = { type: 'unsubscribe', topics: ['switchboard.probe'] };

interface SocketEvent {
  data: string;
  code: number;
  reason: string;
  message?: string;
}

/** Response that refuses an upgrade. Only the package `ws` shows it. */
interface Refusal {
  statusCode: number;
  headers: Record<string, string | undefined>;
  setEncoding(encoding: 'utf8'): AsyncIterable<string>;
}

interface Socket {
  readyState: number;
  send(data: string): void;
  close(code?: number): void;
  terminate?(): void;
  onmessage: (event: SocketEvent) => void;
  onerror: (event: SocketEvent) => void;
  onclose: (event: SocketEvent) => void;
  on?(type: 'unexpected-response', listener: (request: unknown, response: Refusal) => void): void;
}

/** End of a connection. */
export interface Ending {
  code: number;
  reason: string;
  /** Time after which the gateway accepts the client again. */
  _afterMs?: number;
  /** Other gateways that accept clients. */
  _gateways?: string[] | undefined;
}

export interface Link {
  _url: string;
  _pushes: PushStream;
  _goodbye?: GoodbyeFrame;
  /** Sends a frame. Returns whether the connection is open. */
  _write(frame: object): boolean;
  /** Sends a request and waits for its answer. */
  _request(frame: object, timeoutMs: number): Promise<OkFrame>;
  /** Asks the gateway for a sign of life, and ends the connection if there is none. */
  _probe(): void;
  /** Reads until the gateway closes the connection, and closes it after this time. */
  _retire(limitMs: number): void;
  /** Ends the connection, because the gateway does not answer. */
  _giveUp(): void;
  /** Closes the connection without a report. */
  _close(code?: number): void;
}

export interface LinkOwner {
  _received(link: Link, frame: Frame): void;
  _ended(link: Link, ending: Ending): void;
  /** The gateway has not answered a probe, or has shown a sign of life after that. */
  _suspect(link: Link, isSuspect: boolean): void;
}

/** Converts an error of the gateway. */
export function refusal({ code, message, temporary }: ErrorFrame): SwitchboardError {
  return new SwitchboardError(code, message, temporary);
}

/** Opens a connection. */
export function openLink(WebSocket: WebSocketConstructor, url: string, network: Network, owner: LinkOwner): Link {
  const requests = new Map<number, (answer: OkFrame | SwitchboardError) => void>();
  let isOver = false;
  let lastId = 0;
  let trouble = '';
  let frameBytesMax = 65_536;
  let isGreeted = false;
  let liveness: Liveness | undefined;
  let stopTimer = nothing;
  const openedAt = Date.now();
  const socket = new WebSocket(url, 'switchboard.v1') as unknown as Socket;

  const end = (ending?: Ending, code?: number): void => {
    if (isOver) return;
    isOver = true;
    liveness?._stop();
    stopTimer();
    for (const settle of requests.values()) settle(connectionLost());
    if (ending?.code === NO_PONG && socket.terminate) socket.terminate();
    else socket.close(code);
    if (ending) owner._ended(link, ending);
  };

  const giveUp = (): void => {
    end({ code: NO_PONG, reason: 'no_pong' }, WILL_RESUME);
  };

  const receive = (frame: Frame): void => {
    isGreeted = true;
    liveness?._heard(frame);
    if (frame.type === 'hello') {
      frameBytesMax = frame.frame_bytes_max;
      measure(network, Date.now() - openedAt);
    } else if (frame.type === 'welcome') {
      liveness = watchLiveness(frame, network, {
        _ask: () => link._write({ ...PROBE, id: 0 }),
        _suspect(isSuspect) {
          owner._suspect(link, isSuspect);
        },
        _giveUp: giveUp,
      });
    }
    const settle = 're' in frame && requests.get(frame.re ?? 0);
    if (settle) settle(frame.type === 'ok' ? frame : refusal(frame));
    else owner._received(link, frame);
  };

  const link: Link = {
    _url: url,
    _pushes: undefined as unknown as PushStream,
    _write(frame) {
      const text = JSON.stringify(frame);
      if (encodeURIComponent(text).replace(/%../g, '.').length > frameBytesMax) {
        throw new SwitchboardError('too_large', 'the frame is too large');
      }
      const isOpen = !isOver && socket.readyState === 1;
      if (isOpen) socket.send(text);
      return isOpen;
    },
    _request: (frame, timeoutMs) =>
      new Promise((resolve, reject) => {
        const id = ++lastId;
        const isSent = link._write({ ...frame, id });
        const settle = (answer: OkFrame | SwitchboardError): void => {
          stop();
          requests.delete(id);
          if (answer instanceof SwitchboardError) reject(answer);
          else resolve(answer);
        };
        const stop = after(isSent ? timeoutMs : 0, () => {
          settle(isSent ? new SwitchboardError('timeout', 'no answer in time', true) : connectionLost());
        });
        requests.set(id, settle);
      }),
    _probe: () => liveness?._probe(),
    _retire(limitMs) {
      liveness?._stop();
      liveness = undefined;
      stopTimer = after(limitMs, end);
    },
    _giveUp: giveUp,
    _close(code) {
      end(undefined, code);
    },
  };
  link._pushes = createPushStream(link);

  socket.onmessage = ({ data }) => {
    if (!isOver) receive(JSON.parse(data) as Frame);
  };
  socket.onerror = ({ message }) => {
    trouble = message ?? '';
    // The WebSocket of Node 22 has no `close` event after a failed handshake.
    if (!isGreeted) end({ code: 1006, reason: trouble || 'connection failed' });
  };
  socket.onclose = ({ code, reason }) => {
    end({ code, reason: reason || trouble || 'connection lost' });
  };
  socket.on?.('unexpected-response', (_, response) => {
    void readRefusal(response).then(end);
  });
  return link;
}

/** Reads why a gateway refused the upgrade, and which others accept clients. */
async function readRefusal(response: Refusal): Promise<Ending> {
  let body = '';
  let answer: { error?: { message?: string }; gateways?: string[] } = {};
  try {
    for await (const piece of response.setEncoding('utf8')) body += piece;
    answer = JSON.parse(body) as typeof answer;
  } catch {
    // The response is that of a proxy.
  }
  const { error, gateways } = answer;
  return {
    code: 1006,
    reason: `status ${String(response.statusCode)} ${error?.message ?? ''}`,
    _afterMs: gateways ? 0 : Number(response.headers['retry-after'] ?? 0) * 1000,
    _gateways: gateways,
  };
}
