/** Acknowledgement of pushes. */

import { SwitchboardError } from './errors.js';
import { ACK_ERRORS_MAX, ACK_PAUSE_MS, RECEIPT_PAUSE_MS, RECEIPT_PUSHES, REPLY_WAIT_MS } from './limits.js';
import type { Link } from './link.js';
import { after } from './timers.js';

/** Reason why a push lacks its reply; empty if its listeners have ended well. */
type ReplyError = '' | 'missing' | 'listener_failed' | 'too_large' | 'invalid';

/**
 * Acknowledges a push, by default as one that no listener has handled. Only the first call counts.
 * A later one returns `false` if the first had no reply.
 */
export type Acknowledge = (error?: ReplyError, reply?: unknown) => unknown;

/**
 * Pushes with one continuous numbering: those of a connection, and of the connections that resume
 * it.
 */
export interface PushSequence {
  /** Number of the last received push. */
  _seq: number;
  /** Connection that takes the acknowledgements. */
  _link: Link;
  /** Expects an acknowledgement, which the returned function gives. */
  _expectAck(seq: number): Acknowledge;
  /** Notes an ignored push, which the acknowledgement of a later one is going to cover. */
  _skip(seq: number): void;
  /** Acknowledges a stream now and then, so that the gateway can free its replay buffer. */
  _received(link: Link, seq: number): void;
}

interface Unacked {
  _seq: number;
  _isDone?: boolean;
  /** Whether the push gets no acknowledgement of its own. */
  _isSkipped?: boolean;
  _reply?: unknown;
  _error?: ReplyError;
  /** Reason why the reply could not be sent. */
  _thrown?: Error;
}

/** Starts a numbering. An acknowledgement covers all earlier pushes, so each waits for these. */
export function createPushSequence(link: Link): PushSequence {
  const unacked: Unacked[] = [];
  /** Push that is acknowledged when the pause is over. */
  let due = 0;
  let isPausing = false;
  /** Pushes since the last acknowledgement that lack their reply. */
  let errors: [seq: number, error: ReplyError][] = [];
  /** Number of pushes since the last receipt, and its time. */
  let unconfirmed = 0;
  let confirmedAt = Date.now();

  const send = (seq: number, data?: unknown): void => {
    // Even an empty list tells the gateway that the other pushes have no reply to give.
    sequence._link._write({ type: 'ack', seq, data, errors: Object.fromEntries(errors) });
    errors = [];
    due = 0;
  };

  const settle = (push: Unacked, error: ReplyError = 'missing', reply?: unknown): boolean => {
    if (push._isDone) return push._reply !== undefined;

    push._isDone = true;
    push._error = error;
    push._reply = reply;
    flush();

    const [first] = unacked;
    const isHoldingUp = unacked.some((later) => later._isDone && !later._isSkipped);
    if (first && isHoldingUp) after(REPLY_WAIT_MS, () => settle(first));

    if (push._thrown) throw push._thrown;
    return true;
  };

  const flush = (): void => {
    for (let push = unacked[0]; push?._isDone; push = unacked[0]) {
      unacked.shift();
      if (!push._isSkipped) due = push._seq;

      try {
        // JSON leaves a function out, and the parser then throws.
        if (push._reply !== undefined) send(due, JSON.parse(JSON.stringify(push._reply)));
      } catch (error) {
        push._thrown = error as Error;
        push._error = error instanceof SwitchboardError ? 'too_large' : 'invalid';
      }

      if (push._error) {
        errors.push([push._seq, push._error]);
        if (errors.length >= ACK_ERRORS_MAX) send(push._seq);
      }
    }

    if (due && !isPausing) {
      send(due);
      isPausing = true;
      after(ACK_PAUSE_MS, () => {
        isPausing = false;
        flush();
      });
    }
  };

  const sequence: PushSequence = {
    _seq: 0,
    _link: link,
    _expectAck(seq) {
      const push = { _seq: seq };
      unacked.push(push);
      return (error, reply) => settle(push, error, reply);
    },
    _skip(seq) {
      unacked.push({ _seq: seq, _isDone: true, _isSkipped: true, _error: 'missing' });
      flush();
    },
    _received(from, seq) {
      unconfirmed += 1;
      const isDue = unconfirmed >= RECEIPT_PUSHES && Math.abs(Date.now() - confirmedAt) >= RECEIPT_PAUSE_MS;
      // A draining gateway has to keep all pushes after the number that the next gateway was given.
      if (!isDue || due || unacked.length || from._goodbye) return;

      from._write({ type: 'ack', seq });
      unconfirmed = 0;
      confirmedAt = Date.now();
    },
  };
  return sequence;
}
