/** Acknowledgement of pushes. */

import { ACK_PAUSE_MS, RECEIPT_PAUSE_MS, RECEIPT_PUSHES, REPLY_WAIT_MS } from './limits.js';
import type { Link } from './link.js';
import { after } from './timers.js';

/**
 * Pushes with one continuous numbering: those of a connection, and of the connections that resume
 * it.
 */
export interface PushStream {
  /** Number of the last received push. */
  _seq: number;
  /** Connection that takes the acknowledgements. */
  _link: Link;
  /** Expects an acknowledgement. The returned function gives it, with a reply or without. */
  _expectAck(seq: number): (reply?: unknown) => void;
  /** Acknowledges a stream now and then, so that the gateway can free its replay buffer. */
  _received(link: Link, seq: number): void;
}

interface Unacked {
  _seq: number;
  _isDone?: boolean;
  _reply?: unknown;
}

/** Starts a numbering. An acknowledgement covers all earlier pushes, so each waits for these. */
export function createPushStream(link: Link): PushStream {
  const unacked: Unacked[] = [];
  /** Push that is acknowledged when the pause is over. */
  let due = 0;
  let isPausing = false;
  /** Number of pushes since the last receipt, and its time. */
  let unconfirmed = 0;
  let confirmedAt = Date.now();

  const settle = (push: Unacked, reply?: unknown): void => {
    if (push._isDone) return;
    push._isDone = true;
    push._reply = reply;
    flush();
    const [first] = unacked;
    if (first) {
      after(REPLY_WAIT_MS, () => {
        settle(first);
      });
    }
  };

  const flush = (): void => {
    while (unacked[0]?._isDone) {
      const { _seq: seq, _reply: data } = unacked[0];
      unacked.shift();
      due = data === undefined ? seq : 0;
      if (!due) stream._link._write({ type: 'ack', seq, data });
    }
    if (due && !isPausing) {
      stream._link._write({ type: 'ack', seq: due });
      due = 0;
      isPausing = true;
      after(ACK_PAUSE_MS, () => {
        isPausing = false;
        flush();
      });
    }
  };

  const stream: PushStream = {
    _seq: 0,
    _link: link,
    _expectAck(seq) {
      const push = { _seq: seq };
      unacked.push(push);
      return (reply) => {
        settle(push, reply);
      };
    },
    _received(from, seq) {
      unconfirmed += 1;
      const isDue = unconfirmed >= RECEIPT_PUSHES && Math.abs(Date.now() - confirmedAt) >= RECEIPT_PAUSE_MS;
      // A draining gateway has to keep all pushes after the number that the next gateway was given.
      if (!isDue || unacked.length || from._goodbye) return;
      from._write({ type: 'ack', seq });
      unconfirmed = 0;
      confirmedAt = Date.now();
    },
  };
  return stream;
}
