/** Handle of one call of `subscribe`. */

import { Emitter, type Listener } from './emitter.js';
import type { EventData, EventName, PublishArguments, PushListener, PushSource, Untyped } from './events.js';
import { listenTo } from './events.js';
import { soon } from './timers.js';
import type { Topic } from './topic.js';
import type { Member, SubscriptionEvents, SubscriptionState } from './types.js';

/**
 * `Events` maps the event names of the topic to the types of their data. `Status` and `Meta` are
 * the types of `status` and `meta` in its presence.
 */
export class Subscription<Events = Untyped, Status = Untyped, Meta = Untyped> extends Emitter<SubscriptionEvents<Events, Status, Meta>> {
  readonly topic: string;
  /** Subscribers by connection, if the subscription has `presence`. Empty above 1,000. */
  readonly presence: ReadonlyMap<string, Member<Status, Meta>>;
  /** Subscribers by user. A user stays for `presenceGrace` after the last connection. */
  readonly members: ReadonlyMap<string, Member<Status, Meta>>;
  /**
   * Number of the first confirmation of the topic that this handle has seen.
   * @internal
   */
  readonly _since: number;
  /** @internal */
  readonly _shared: Topic;
  /**
   * Whether the handle has asked for a start of the stored messages.
   * @internal
   */
  readonly _hasStart: boolean;
  /**
   * Whether the task that has created the handle still runs, so that it has had no push.
   * @internal
   */
  _isFresh = true;
  /** Round of the topic to which the handle belongs, or -1 after its release. */
  private _round: number;

  /** @internal */
  constructor(shared: Topic, hasStart: boolean) {
    super();
    this.topic = shared._name;
    this.presence = shared._presence._connections as Map<string, Member<Status, Meta>>;
    this.members = shared._presence._members as Map<string, Member<Status, Meta>>;
    this._since = shared._confirmations + (shared._state === 'subscribed' ? 0 : 1);
    this._shared = shared;
    this._hasStart = hasStart;
    this._round = shared._round;

    soon(() => {
      this._isFresh = false;
    });
  }

  /** @internal */
  get _isReleased(): boolean {
    return this._round !== this._shared._round;
  }

  get state(): SubscriptionState {
    return this._isReleased ? 'unsubscribed' : this._shared._state;
  }

  /**
   * Calls `listener` for the pushes of services with this event name. Returns a function that ends
   * this.
   */
  onEvent<Name extends EventName<Events>>(event: Name, listener: PushListener<EventData<Events, Name>>): () => void {
    return listenTo(this as PushSource, event, listener);
  }

  /** Sends a message to the other subscribers of the topic, as `publish` of the client does. */
  publish<Name extends EventName<Events>>(event: Name, ...rest: PublishArguments<EventData<Events, Name>>): Promise<boolean> {
    const [data, options] = rest;
    return this._shared._publish(event, data, options);
  }

  /** Leaves the topic. If this handle and another one have listeners, ends only this one. */
  unsubscribe(): void {
    const { _listening: listening } = this._shared;
    if (listening.has(this) && listening.size > 1) this.release();
    else if (this.state !== 'unsubscribed') this._shared._releaseAll();
  }

  /** Ends only this handle. The client leaves the topic with its last one. */
  release(): void {
    if (this.state === 'unsubscribed') return;

    this._round = -1;
    this._shared._release(this);
    this._emit('unsubscribed', { reason: 'unsubscribe called' });
  }

  /** Removes a listener, also if another handle of the topic has it, or all of this handle. */
  override off<Name extends keyof SubscriptionEvents>(event: Name, listener?: Listener<SubscriptionEvents<Events, Status, Meta>[Name]>): this {
    const handles = [...this._shared._listening] as Subscription<Events, Status, Meta>[];
    const has = (handle: Subscription<Events, Status, Meta>) => listener && handle._listenersOf(event).includes(listener);
    const other = has(this) || this._isReleased ? undefined : handles.find(has);

    other?.off(event, listener);
    return super.off(event, listener);
  }

  /** @internal */
  override _add<Name extends keyof SubscriptionEvents>(
    event: Name,
    listener: Listener<SubscriptionEvents<Events, Status, Meta>[Name]>,
    once?: boolean,
  ): this {
    if (!this._isReleased) this._shared._listening.add(this);
    return super._add(event, listener, once);
  }
}
