/** Queue of the application's `send` or `publish` frames. It outlives connections. */

import { disconnected, SwitchboardError } from './errors.js';
import { OUTBOX_MAX, PUBLISH_BURST_S, UNANSWERED_MAX, UNANSWERED_VOLATILE_MAX } from './limits.js';
import type { Link } from './link.js';
import type { OkFrame } from './protocol.js';
import type { Bucket } from './rate.js';
import { after, nothing, soon } from './timers.js';
import type { State } from './types.js';

export interface Outbox {
  /**
   * Sends a frame once, in its turn, and returns the answer. A volatile frame never waits and never
   * rejects: it has no answer if it is dropped or fails.
   */
  _submit(frame: object, isVolatile?: boolean): Promise<OkFrame | undefined>;
  /** Changes the connection. */
  _use(link?: Link): void;
  /** Rejects the waiting frames, because the next connection may be that of another user. */
  _stop(): void;
}

export interface OutboxOwner {
  readonly state: State;
  _failed(error: SwitchboardError): void;
}

interface Message {
  _frame: object;
  _isVolatile: boolean | undefined;
  /**
   * Whether the message came to a disconnected client, which may connect in the same task. React
   * runs the effects of children before that of the provider, and StrictMode disconnects once more.
   */
  _isEarly: boolean;
  /** Takes the message out of the queue, and settles its promise. */
  _settle(answer?: Promise<OkFrame>): void;
}

/**
 * `bucket` is a limit that these frames have in addition to the rate of all frames. `check` refuses
 * a frame by throwing.
 */
export function createOutbox(timeoutMs: number, owner: OutboxOwner, bucket?: Bucket, check?: (frame: object) => unknown): Outbox {
  const queue = new Set<Message>();
  let link: Link | undefined;
  let unanswered = 0;
  let isDue = false;
  let stopWait = nothing;

  const flushSoon = (): void => {
    if (!isDue) soon(flush);
    isDue = true;
  };

  const answered = (): void => {
    unanswered -= 1;
    flushSoon();
  };

  /** Sends a message, unless it has to wait for a connection, an answer or the rate. */
  const trySend = (message: Message): boolean => {
    if (!link || unanswered >= (message._isVolatile ? UNANSWERED_VOLATILE_MAX : UNANSWERED_MAX)) return false;

    const waitMs = Math.max(link._pacer._waitMs(), bucket?._waitMs(PUBLISH_BURST_S) ?? 0);
    if (waitMs) {
      if (!message._isVolatile) stopWait = after(waitMs, flush);
      return false;
    }

    const answer = link._request(message._frame, timeoutMs);
    bucket?._count();
    unanswered += 1;
    answer.then(answered, answered);
    message._settle(answer);
    return true;
  };

  const flush = (): void => {
    let isBlocked = false;
    isDue = false;
    stopWait();

    for (const message of queue) {
      message._isEarly = false;
      if (!isBlocked && trySend(message)) continue;
      if (message._isVolatile || owner.state === 'disconnected') refuse(message);
      else isBlocked = true;
    }
  };

  const refuse = (message: Message, error = disconnected()): void => {
    message._settle(message._isVolatile ? undefined : Promise.reject(error));
  };

  const enqueue = (frame: object, isVolatile?: boolean): Promise<OkFrame | undefined> =>
    new Promise((resolve) => {
      check?.(frame);

      const message: Message = {
        _frame: frame,
        _isVolatile: isVolatile,
        _isEarly: owner.state === 'disconnected',
        _settle(answer) {
          stop();
          queue.delete(message);
          resolve(answer);
        },
      };
      const stop = after(timeoutMs, () => {
        refuse(message, new SwitchboardError('timeout', link ? 'not sent in time' : 'not connected', true));
      });

      if (queue.size < OUTBOX_MAX) queue.add(message);
      else refuse(message, new SwitchboardError('overloaded', 'too many messages wait in the client', true));
      flushSoon();
    });

  /** Reports an error that every later message would have, too, such as a missing right. */
  const report = (thrown: unknown): undefined => {
    const error = thrown instanceof SwitchboardError ? thrown : new SwitchboardError('bad_request', String(thrown));
    if (!error.temporary) owner._failed(error);
  };

  return {
    _submit: (frame, isVolatile) => (isVolatile ? enqueue(frame, true).catch(report) : enqueue(frame)),
    _use(next) {
      link = next;
      flushSoon();
    },
    _stop() {
      stopWait();
      for (const message of queue) {
        if (!message._isEarly) refuse(message);
      }
    },
  };
}
