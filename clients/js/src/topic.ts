/** Subscription to one topic, which all its handles share. */

import type { Acknowledge } from './acks.js';
import { fetchToken, unquote } from './credentials.js';
import type { Link } from './link.js';
import { createPresence, type Presence } from './presence.js';
import type { StreamFrame } from './protocol.js';
import type { Registration } from './registrations.js';
import { asksForStart } from './streams.js';
import { Subscription } from './subscription.js';
import { nothing, soon } from './timers.js';
import type { SendOptions, SubscribeOptions, SubscriptionEvents, SubscriptionState } from './types.js';

/** Push or news of a stream on its way to the listeners. */
export interface Delivery {
  _frame: StreamFrame;
  _acknowledge: Acknowledge;
}

/** Returns the delivery of a frame that needs no acknowledgement. */
export function withoutAck(frame: StreamFrame): Delivery {
  return { _frame: frame, _acknowledge: nothing };
}

export type Publish = (event: string, data: unknown, options?: SendOptions) => Promise<boolean>;

export class Topic implements Registration {
  readonly _name: string;
  readonly _presence: Presence;
  readonly _publish: Publish;
  /** Handles with listeners. Others are only counted, so that a dropped one takes no memory. */
  readonly _listening = new Set<Subscription>();
  _handles = 0;
  /** Number of handles that have asked for a start of the stored messages. */
  private _starters = 0;
  /** Grows when all handles end at once. */
  _round = 0;
  _state: SubscriptionState = 'subscribing';
  _confirmations = 0;
  /** Pushes that came after a reload, before the page subscribed. */
  _backlog: Delivery[] = [];
  _asked: Registration['_asked'];
  _authorize: Registration['_authorize'];
  _hasPresence: boolean | undefined;
  _isConfirmed = false;
  _hasGap = false;
  /** Connection of the last confirmation. */
  _confirmedBy: Link | undefined;
  private readonly _leave: () => void;
  /** Reports that the remaining handles have no use for the stored messages. */
  private readonly _stopReading: () => void;

  constructor(name: string, graceMs: number, publish: Publish, stopReading: () => void, leave: () => void) {
    this._name = name;
    this._publish = publish;
    this._presence = createPresence(graceMs, this);
    this._stopReading = stopReading;
    this._leave = leave;
  }

  /**
   * Whether a new start of the stored messages would disturb a handle: one that has chosen a start,
   * or one that gets pushes already. A handle that only shows presence is neither.
   */
  _isStreamInUse(): boolean {
    const hasReader = [...this._listening].some((handle) => !handle._isFresh && handle._listenersOf('push').length);
    return this._starters > 0 || (hasReader && this._confirmations > 0);
  }

  /** Creates a handle. */
  _open(options: SubscribeOptions, timeoutMs: number): Subscription {
    const { presence, getToken } = options;
    let token = unquote(options.token);

    if (presence && !this._hasPresence) {
      this._hasPresence = true;
      this._asked = undefined;
    }

    if (token ?? getToken) {
      if (!this._authorize && this._state !== 'subscribed') this._asked = undefined;
      this._authorize = async (isRefused) => {
        if (getToken && (isRefused || !token)) token = await fetchToken(() => getToken(this._name), timeoutMs);
        // A resumed connection has the right of a token that has expired meanwhile.
        return isRefused && !getToken ? undefined : token;
      };
    }

    const handle = new Subscription(this, asksForStart(options));
    if (handle._hasStart) this._starters += 1;
    this._handles += 1;
    this._introduce(handle);
    return handle;
  }

  _release(handle: Subscription): void {
    this._listening.delete(handle);
    this._handles -= 1;
    if (handle._hasStart) this._starters -= 1;
    this._endIfUnused();
  }

  _releaseAll(): void {
    const listening = [...this._listening];
    const called = new Set();

    this._listening.clear();
    this._handles = 0;
    this._starters = 0;
    this._round += 1;
    this._endIfUnused();

    for (const handle of listening) handle._emit('unsubscribed', { reason: 'unsubscribe called' }, called);
  }

  /** Calls the listeners of all handles, each function once, and returns their results. */
  _emit<Name extends keyof SubscriptionEvents>(event: Name, value: SubscriptionEvents[Name]): unknown[] {
    const called = new Set();
    return [...this._listening].flatMap((handle) => (handle._isReleased ? [] : handle._emit(event, value, called)));
  }

  /** Reports that pushes arrive from now on. */
  _begin(): void {
    const missed = this._isConfirmed && this._hasGap;
    const called = new Set();

    this._state = 'subscribed';
    this._confirmations += 1;
    this._isConfirmed = true;
    this._hasGap = false;

    for (const handle of [...this._listening]) {
      const resumed = !missed && handle._since < this._confirmations;
      if (handle.state === 'subscribed') handle._emit('subscribed', { resumed, missed }, called);
    }
  }

  /** Ends all handles. */
  _end(reason: string): void {
    if (this._state === 'unsubscribed') return;

    this._state = 'unsubscribed';
    this._presence._stop();
    this._leave();
    this._emit('unsubscribed', { reason });
  }

  /** The topic outlives its last handle by the current task, in which React subscribes again. */
  private _endIfUnused(): void {
    soon(() => {
      if (!this._handles) this._end('unsubscribe called');
      else if (this._state !== 'unsubscribed' && !this._isStreamInUse()) this._stopReading();
    });
  }

  /** Tells a new handle what happened before it. Listeners of older handles know that. */
  private _introduce(handle: Subscription): void {
    const { _connections: connections, _members: members, _count: count } = this._presence;
    const tell = <Name extends keyof SubscriptionEvents>(event: Name, value: () => SubscriptionEvents[Name]): void => {
      soon(() => {
        if (handle.state === 'unsubscribed' || !this._listening.has(handle)) return;
        const older = [...this._listening].slice(0, [...this._listening].indexOf(handle));
        handle._emit(event, value(), new Set(older.flatMap((other) => other._listenersOf(event))));
      });
    };

    if (this._state === 'subscribed') tell('subscribed', () => ({ resumed: false, missed: false }));
    if (count !== undefined) tell('presence', () => ({ joins: Object.fromEntries(connections), leaves: {}, count }));
    if (members.size) tell('members', () => ({ joins: [...members.values()], leaves: [], updates: [] }));
  }
}
