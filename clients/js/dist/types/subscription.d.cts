/** Handle of one call of `subscribe`. */
import { Emitter, type Listener } from './emitter.cjs';
import type { EventData, EventName, PublishArguments, PushListener, Untyped } from './events.cjs';
import type { Member, SubscriptionEvents, SubscriptionState } from './types.cjs';
/**
 * `Events` maps the event names of the topic to the types of their data. `Status` and `Meta` are
 * the types of `status` and `meta` in its presence.
 */
export declare class Subscription<Events = Untyped, Status = Untyped, Meta = Untyped> extends Emitter<SubscriptionEvents<Events, Status, Meta>> {
    readonly topic: string;
    /** Subscribers by connection, if the subscription has `presence`. Empty above 1,000. */
    readonly presence: ReadonlyMap<string, Member<Status, Meta>>;
    /** Subscribers by user. A user stays for `presenceGrace` after the last connection. */
    readonly members: ReadonlyMap<string, Member<Status, Meta>>;
    /** Round of the topic to which the handle belongs, or -1 after its release. */
    private _round;
    get state(): SubscriptionState;
    /**
     * Calls `listener` for the pushes of services with this event name. Returns a function that ends
     * this.
     */
    onEvent<Name extends EventName<Events>>(event: Name, listener: PushListener<EventData<Events, Name>>): () => void;
    /** Sends a message to the other subscribers of the topic, as `publish` of the client does. */
    publish<Name extends EventName<Events>>(event: Name, ...rest: PublishArguments<EventData<Events, Name>>): Promise<boolean>;
    /** Leaves the topic. If this handle and another one have listeners, ends only this one. */
    unsubscribe(): void;
    /** Ends only this handle. The client leaves the topic with its last one. */
    release(): void;
    /** Removes a listener, also if another handle of the topic has it, or all of this handle. */
    off<Name extends keyof SubscriptionEvents>(event: Name, listener?: Listener<SubscriptionEvents<Events, Status, Meta>[Name]>): this;
}
