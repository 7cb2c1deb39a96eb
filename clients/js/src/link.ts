/** One connection: frames and requests. */

import { createPushSequence, type PushSequence } from './acks.js';
import { type Calls, createCalls } from './calls.js';
import { broken, bytesOf, type Channel, type CloseInfo, type Dial } from './channel.js';
import { connectionLost, SwitchboardError } from './errors.js';
import { type Liveness, measure, type Network, watchLiveness } from './liveness.js';
import type { ErrorFrame, Frame, GoodbyeFrame, OkFrame } from './protocol.js';
import { NO_PONG, WILL_RESUME } from './protocol.js';
import { createPacer, type Pacer } from './rate.js';
import { after, nothing } from './timers.js';

/** Request that a gateway answers at once, and that changes nothing. */
export const PROBE = { type: 'unsubscribe', topics: ['switchboard.probe'] };

/** Most warnings of gateways that a program prints. */
const WARNINGS_MAX = 16;

/** Printed warnings. Each reconnect brings them again. */
const warnings = new Set<string | undefined>();

export interface Link {
  _url: string;
  _channel: Channel;
  _pushes: PushSequence;
  _calls: Calls;
  _pacer: Pacer;
  _goodbye?: GoodbyeFrame;
  /** Sends a frame within the gateway's rate. Returns whether the connection is open. */
  _write(frame: object, isUrgent?: boolean): boolean;
  /** Sends a request and waits for its answer. `confirmed` runs before the frame after `ok`. */
  _request(frame: object, timeoutMs: number, confirmed?: () => void): Promise<OkFrame>;
  /** Asks the gateway for a sign of life, and ends the connection if there is none. */
  _probe(): void;
  /** Reads until the gateway closes the connection, and closes it after this time and its calls. */
  _retire(limitMs: number): void;
  /** Ends the connection, because the gateway does not answer. */
  _giveUp(): void;
  /**
   * Ends a WebSocket after a freeze of the page. Chromium is about to close it with 1001, which a
   * gateway takes for a client that stays away, and whose topics it need not keep.
   */
  _thawed(): void;
  /** Closes the connection without a report. */
  _close(code?: number): void;
}

export interface LinkOwner {
  _received(link: Link, frame: Frame): void;
  _ended(link: Link, ending: CloseInfo): void;
  /** The gateway has not answered a probe, or has shown a sign of life after that. */
  _suspect(link: Link, isSuspect: boolean): void;
}

/** Converts an error of the gateway. */
export function refusal({ code, message, temporary }: ErrorFrame): SwitchboardError {
  return new SwitchboardError(code, message, temporary);
}

/** Opens a connection. */
export function openLink(dial: Dial, url: string, network: Network, owner: LinkOwner): Link {
  const requests = new Map<number | string, (answer: OkFrame | SwitchboardError) => void>();
  let isOver = false;
  let lastId = 0;
  let frameBytesMax = 65_536;
  let liveness: Liveness | undefined;
  let stopTimer = nothing;
  const openedAt = Date.now();

  const end = (ending?: CloseInfo, code?: number): void => {
    if (isOver) return;
    isOver = true;

    liveness?._stop();
    stopTimer();
    for (const settle of requests.values()) settle(connectionLost());
    link._calls._end();
    link._pacer._stop();
    link._channel._close(code, ending?.code === NO_PONG);

    if (ending) owner._ended(link, ending);
  };

  const giveUp = (): void => {
    end({ code: NO_PONG, reason: 'no_pong' }, WILL_RESUME);
  };

  const receive = (frame: Frame): void => {
    liveness?._heard(frame);

    if (frame.type === 'hello') {
      frameBytesMax = frame.frame_bytes_max;
      measure(network, Date.now() - openedAt);
    } else if (frame.type === 'welcome') {
      link._calls._bytesMax = Math.min(frame.answer_bytes_max ?? Infinity, frameBytesMax);
      link._pacer._bucket._rate = frame.frames_per_s;
      liveness = watchLiveness(frame, network, {
        _ask: () => link._write({ ...PROBE, id: 0 }, true),
        _suspect(isSuspect) {
          owner._suspect(link, isSuspect);
        },
        _giveUp: giveUp,
      });
    }

    if ('warning' in frame && warnings.size < WARNINGS_MAX && !warnings.has(frame.warning)) {
      warnings.add(frame.warning);
      console.warn('switchboard:', frame.warning);
    }

    const settle = 're' in frame && requests.get(frame.re ?? 0);
    if (settle) settle(frame.type === 'ok' ? frame : refusal(frame));
    else owner._received(link, frame);
  };

  const link: Link = {
    _url: url,
    _channel: dial(url, { _received: receive, _ended: end }),
    _pushes: undefined as unknown as PushSequence,
    // Answers to calls do not count toward the rate.
    _calls: createCalls((text) => link._channel._send(text)),
    _pacer: createPacer((text) => link._channel._send(text)),
    _write(frame, isUrgent) {
      const text = JSON.stringify(frame);
      if (bytesOf(text) > frameBytesMax) {
        throw new SwitchboardError('too_large', 'the frame is too large');
      }
      return link._pacer._send(text, isUrgent);
    },
    _request: (frame, timeoutMs, confirmed) =>
      new Promise((resolve, reject) => {
        const id = ++lastId;
        const isSent = link._write({ ...frame, id });

        const settle = (answer: OkFrame | SwitchboardError): void => {
          stop();
          requests.delete(id);
          if (answer instanceof SwitchboardError) {
            reject(answer);
          } else {
            confirmed?.();
            resolve(answer);
          }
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
      stopTimer = after(limitMs, () => {
        const busy = link._calls._busy();
        if (busy) void busy.then(() => { end(); });
        else end();
      });
    },
    _giveUp: giveUp,
    _thawed() {
      if (link._channel._transport === 'websocket') end(broken('connection lost'), WILL_RESUME);
    },
    _close(code) {
      end(undefined, code);
    },
  };

  link._pushes = createPushSequence(link);
  return link;
}
