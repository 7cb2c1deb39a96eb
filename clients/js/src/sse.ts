/**
 * Channel over server-sent events, with POST requests for the frames of the client. It uses
 * `fetch`, because `EventSource` hides the status of a refusal and reconnects by itself.
 */

import { broken, type Channel, type ChannelOwner, type CloseInfo, readRefusal } from './channel.js';
import { ANSWER_MS } from './limits.js';
import { createPoster, type Poster } from './poster.js';
import type { Frame } from './protocol.js';
import { after, nothing } from './timers.js';

/** Events that stand for the handshake and the control frames of a WebSocket. */
type Control =
  | { type: 'opened'; secret: string; frame_bytes_max: number }
  | { type: 'probe' }
  | { type: 'closed'; code: number; reason: string };

export function openEventStream(request: typeof fetch, url: string, owner: ChannelOwner): Channel {
  const [, path = '', query = ''] = /^ws([^?]*?)(?:\/ws)?\/?(\?.*)?$/.exec(url) ?? [];
  const address = `http${path}/sse${query}`;
  const abort = new AbortController();
  let poster: Poster | undefined;
  let bytesMax = Infinity;
  let isOver = false;
  let stopWait = nothing;

  const drop = (): void => {
    isOver = true;
    stopWait();
    poster?._stop();
    abort.abort();
  };

  const end = (ending: CloseInfo): void => {
    if (isOver) return;
    drop();
    owner._ended(ending);
  };

  /** The rest of the stream may still say why, for example with a kick. */
  const refused = (status: number): void => {
    stopWait();
    stopWait = after(ANSWER_MS, () => {
      end(broken(`status ${String(status)} for a frame`));
    });
  };

  const receive = (text: string): void => {
    if (isOver) return;
    const frame = JSON.parse(text) as Frame | Control;

    // A POST request may have a lower limit than a WebSocket, and a larger frame would block it.
    if ('frame_bytes_max' in frame) {
      bytesMax = Math.min(bytesMax, frame.frame_bytes_max);
      frame.frame_bytes_max = bytesMax;
    }

    if (frame.type === 'opened') poster = createPoster(request, address, frame.secret, bytesMax, refused);
    else if (frame.type === 'probe') poster?._showLife();
    else if (frame.type === 'closed') end({ code: frame.code, reason: frame.reason });
    else owner._received(frame);
  };

  const read = async (): Promise<CloseInfo> => {
    // A WebSocket has cookies, too. With a cache, a browser holds back a second request for a URL.
    const options = { signal: abort.signal, credentials: 'include', cache: 'no-store', headers: { accept: 'text/event-stream' } } as const;
    const response = await request(`${address}${query ? '&' : '?'}post=true&ids=false`, options);
    const { status, headers, body } = response;
    if (status !== 200 || !body) return readRefusal(status, headers.get('retry-after'), () => response.text());

    await readEvents(body, receive);
    return broken('connection lost');
  };

  read().then(end, (thrown: unknown) => {
    end(broken(String(thrown)));
  });

  return {
    _transport: 'sse',
    _send(text) {
      if (!isOver) poster?._send(text);
      return !isOver && !!poster;
    },
    _close(code = 1000) {
      if (isOver) return;
      isOver = true;
      // The gateway takes a stream that just ends for a lost one.
      if (poster) void poster._close(code).then(drop);
      else drop();
    },
  };
}

/** Passes on the data of each event. A gateway ends lines with LF. */
async function readEvents(body: ReadableStream<Uint8Array>, receive: (data: string) => void): Promise<void> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = '';
  let data = '';

  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = decoder.decode(chunk.value, { stream: true }).split('\n');
    lines[0] = rest + (lines[0] ?? '');
    rest = lines.pop() ?? '';

    for (const line of lines) {
      if (line.startsWith('data:')) data += `${line.slice(5)}\n`;
      if (line || !data) continue;
      receive(data);
      data = '';
    }
  }
}
