/** Channel over a WebSocket. */

import { broken, type Channel, type ChannelOwner, type CloseInfo, readRefusal } from './channel.js';
import type { Frame } from './protocol.js';
import { soon } from './timers.js';
import type { WebSocketConstructor } from './types.js';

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

export function openWebSocket(WebSocket: WebSocketConstructor, url: string, owner: ChannelOwner): Channel {
  let socket: Socket | undefined;
  let isOver = false;
  let isGreeted = false;
  let lastError = '';

  const close = (code?: number, isSilent?: boolean): void => {
    if (isOver) return;
    isOver = true;
    if (isSilent && socket?.terminate) socket.terminate();
    else socket?.close(code);
  };

  const end = (ending: CloseInfo): void => {
    if (isOver) return;
    close();
    owner._ended(ending);
  };

  try {
    socket = new WebSocket(url, 'switchboard.v1') as unknown as Socket;
    socket.onmessage = ({ data }) => {
      isGreeted = true;
      if (!isOver) owner._received(JSON.parse(data) as Frame);
    };
    socket.onerror = ({ message }) => {
      lastError = message ?? '';
      // The WebSocket of Node 22 has no `close` event after a failed handshake.
      if (!isGreeted) end(broken(lastError || 'connection failed'));
    };
    socket.onclose = ({ code, reason }) => {
      end({ code, reason: reason || lastError || 'connection lost' });
    };
    socket.on?.('unexpected-response', (_, response) => {
      void readRefusal(response.statusCode, response.headers['retry-after'], () => textOf(response)).then(end);
    });
  } catch (thrown) {
    // A browser throws if a policy forbids the WebSocket.
    soon(() => {
      end(broken(String(thrown)));
    });
  }

  return {
    _transport: 'websocket',
    _send(text) {
      const isOpen = !isOver && socket?.readyState === 1;
      if (isOpen) socket?.send(text);
      return isOpen;
    },
    _close: close,
  };
}

async function textOf(response: Refusal): Promise<string> {
  let text = '';
  for await (const piece of response.setEncoding('utf8')) text += piece;
  return text;
}
