/** Handle of one call of `subscribe`. */
import { Emitter, type Listener } from './emitter.js';
import type { Member, SubscriptionEvents, SubscriptionState } from './types.js';
export declare class Subscription extends Emitter<SubscriptionEvents> {
    readonly topic: string;
    /** Subscribers by connection, if the subscription has `presence`. Empty above 1,000. */
    readonly presence: ReadonlyMap<string, Member>;
    /** Subscribers by user. A user stays for `presenceGrace` after the last connection. */
    readonly members: ReadonlyMap<string, Member>;
    get state(): SubscriptionState;
    /** Ends this handle. The client leaves the topic with its last handle. */
    unsubscribe(): void;
    /** Removes a listener, also if another handle of the topic has it, or all of this handle. */
    off<Name extends keyof SubscriptionEvents>(event: Name, listener?: Listener<SubscriptionEvents[Name]>): this;
}
