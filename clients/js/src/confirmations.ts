/**
 * Confirmation of one user's inbox.
 *
 * A confirmation covers all earlier messages. So the automatic one stops before the first message
 * that no listener has handled, until the application confirms that message itself.
 */

import { CONFIRM_PAUSE_MS, UNCONFIRMED_MAX } from './limits.js';
import type { Link } from './link.js';
import { after, nothing } from './timers.js';

/** Reports that the listeners of a message have ended, and whether they have handled it. */
export type Settle = (isHandled: boolean) => void;

export interface Confirmations {
  /** Newest confirmed position among those that this client has received. */
  _latest: string | undefined;
  /** Notes a message or a gap, before its listeners run. */
  _expect(position: string): Settle;
  _confirm(position: string): void;
  /** Whether a received message is not confirmed. */
  _isBehind(): boolean;
  /** Changes the connection, which has to be one of the same user. */
  _use(link?: Link): void;
  /** Sends the confirmations that wait for the end of a pause. */
  _flush: () => void;
}

export function createConfirmations(isAutomatic: boolean): Confirmations {
  /** Unconfirmed positions in the order of the inbox, and whether each message is handled. */
  const pending = new Map<string, boolean>();
  /** Whether `pending` has dropped an unconfirmed position. */
  let hasOverflowed = false;
  /** Last position of the application that was not pending. Only a gateway can tell its order. */
  let unordered: string | undefined;
  /** Message that no listener has handled, for the warning. */
  let unhandled = '';
  let hasWarned = false;
  let link: Link | undefined;
  /** Positions that the connection has got last. */
  let sent: (string | undefined)[] = [];
  let stopPause: (() => void) | undefined;

  const send = (): void => {
    const positions = [unordered, confirmations._latest];
    const due = positions.filter((position) => position && !sent.includes(position));
    if (!link || stopPause || !due.length) return;

    for (const inbox of new Set(due)) link._write({ type: 'ack', inbox });
    sent = positions;
    stopPause = after(CONFIRM_PAUSE_MS + link._pacer._waitMs(), confirmations._flush);
  };

  const advance = (): void => {
    for (const [position, isHandled] of pending) {
      if (!isHandled || hasOverflowed) break;
      pending.delete(position);
      confirmations._latest = position;
    }
    send();
  };

  const settle = (position: string, isHandled: boolean): void => {
    if (!pending.has(position)) return;
    if (!isHandled) {
      unhandled = position;
      return;
    }

    if (!hasWarned && pending.has(unhandled)) {
      hasWarned = true;
      console.warn('switchboard:', `the inbox stays unconfirmed, because no listener has handled the message ${unhandled}`);
    }
    pending.set(position, true);
    advance();
  };

  const confirmations: Confirmations = {
    _latest: undefined,
    _expect(position) {
      pending.set(position, false);
      if (pending.size > UNCONFIRMED_MAX) {
        const [oldest = ''] = pending.keys();
        pending.delete(oldest);
        hasOverflowed = true;
      }

      if (!isAutomatic) return nothing;
      return (isHandled) => {
        settle(position, isHandled);
      };
    },
    _confirm(position) {
      if (pending.has(position)) {
        for (const earlier of pending.keys()) {
          pending.set(earlier, true);
          if (earlier === position) break;
        }
        hasOverflowed = false;
      } else {
        unordered = position;
      }
      advance();
    },
    _isBehind: () => pending.size > 0,
    _use(next) {
      link = next;
      // The former gateway may have died with a confirmation.
      sent = [];
      confirmations._flush();
    },
    _flush: () => {
      stopPause?.();
      stopPause = undefined;
      send();
    },
  };
  return confirmations;
}
