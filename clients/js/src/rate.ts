/** Rate limits of a gateway, as the client keeps them. */

import { FRAMES_PER_S, FRAMES_WAITING_MAX, MESSAGE_BURST_S, PROTOCOL_BURST_S, RATE_SHARE } from './limits.js';
import { after, nothing } from './timers.js';

/** Leaky bucket that drains a little slower than that of the gateway. */
export interface Bucket {
  /** Limit of the gateway, in frames per second. */
  _rate: number;
  /** Returns the time until one more frame fits into a burst of `burstS` seconds of the rate. */
  _waitMs(burstS: number): number;
  _count(): void;
}

export function createBucket(rate: number): Bucket {
  let level = 0;
  let drainedAt = Date.now();

  const perMs = (): number => (bucket._rate * RATE_SHARE) / 1000;
  const drain = (): void => {
    const now = Date.now();
    // The clock may be set back.
    level = Math.max(0, level - Math.max(0, now - drainedAt) * perMs());
    drainedAt = now;
  };

  const bucket: Bucket = {
    _rate: rate,
    _waitMs(burstS) {
      drain();
      return Math.ceil(Math.max(0, level + 1 - Math.max(1, bucket._rate * burstS)) / perMs());
    },
    _count() {
      drain();
      level += 1;
    },
  };
  return bucket;
}

/** Writer of all frames of one connection that count toward the gateway's frame rate. */
export interface Pacer {
  _bucket: Bucket;
  /** Sends a frame now or in its turn; an urgent one now. Returns `false` if it can't be sent. */
  _send(text: string, isUrgent?: boolean): boolean;
  /** Returns the time until a message of the application may follow. */
  _waitMs(): number;
  _stop(): void;
}

export function createPacer(send: (text: string) => boolean): Pacer {
  const bucket = createBucket(FRAMES_PER_S);
  const waiting: string[] = [];
  let isOver = false;
  let stopWait = nothing;

  const write = (text: string): boolean => {
    bucket._count();
    return send(text);
  };

  const flush = (): void => {
    stopWait();
    for (let text = waiting[0]; text; text = waiting[0]) {
      const waitMs = bucket._waitMs(PROTOCOL_BURST_S);
      // A full queue overflows to the gateway, which decides whether the connection stays.
      if (waitMs && waiting.length <= FRAMES_WAITING_MAX) {
        stopWait = after(waitMs, flush);
        return;
      }

      write(text);
      waiting.shift();
    }
  };

  return {
    _bucket: bucket,
    _send(text, isUrgent) {
      if (isOver) return false;
      if (isUrgent || !(waiting.length || bucket._waitMs(PROTOCOL_BURST_S))) return write(text);

      waiting.push(text);
      flush();
      return true;
    },
    _waitMs: () => bucket._waitMs(MESSAGE_BURST_S),
    _stop() {
      isOver = true;
      stopWait();
    },
  };
}
