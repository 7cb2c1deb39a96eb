/** React hooks. */
import { type ReactElement, type ReactNode } from 'react';
import type { Switchboard } from './client.cjs';
import type { SwitchboardError } from './errors.cjs';
import type { PublicationOf, PushListeners, PushOf, Untyped } from './events.cjs';
import type { Subscription } from './subscription.cjs';
import type { ClientEvents, Continuity, GapEvent, Handler, Member, MembersEvent, State } from './types.cjs';
import type { SubscribeOptions, SubscriptionState, SyncedEvent, UserId } from './types.cjs';
export interface ProviderProps {
    client: Switchboard;
    children?: ReactNode;
}
/** Gives a client to the hooks below it, and keeps it connected while it is mounted. */
export declare function SwitchboardProvider({ client, children }: ProviderProps): ReactElement;
/** Returns the client of the nearest provider. */
export declare function useClient<Events = Untyped>(): Switchboard<Events>;
/** Calls `listener` at each such event of the client. */
export declare function useClientEvent<Name extends keyof ClientEvents>(event: Name, listener: (value: ClientEvents[Name]) => unknown): void;
/** Calls the listener for the event name of each push, to the user or to any topic. */
export declare function useEvents<Events = Untyped>(listeners: PushListeners<Events>): void;
/** Sets the presence status of the client while the component is mounted. */
export declare function useStatus(status: unknown): void;
/** Type of these user IDs without their literal values, so that a set of them takes any such ID. */
type Widened<User> = User extends string ? string : number;
/** Follows these users while the component is mounted, and returns the online ones as given. */
export declare function useFollow<User extends UserId = string>(users: readonly User[]): ReadonlySet<Widened<User>>;
/** Answers the calls of this event while the component is mounted. Without one it does nothing. */
export declare function useHandler<Data = unknown>(event: string | null | undefined, handler: Handler<Data>): void;
/** Returns the state of the connection. */
export declare function useConnectionState(): State;
export interface UseSubscriptionOptions<Events = Untyped, Status = Untyped, Meta = Untyped> extends SubscribeOptions {
    onPush?: ((push: PushOf<Events>) => unknown) | undefined;
    /** Listeners for the pushes of the topic, by event name. */
    events?: PushListeners<Events> | undefined;
    /** Listener for the messages that other clients publish to the topic. */
    onPublication?: ((publication: PublicationOf<Events>) => unknown) | undefined;
    /** Pushes arrive from now on. Without `resumed`, the component loads the state of the topic. */
    onSubscribed?: ((event: Continuity) => unknown) | undefined;
    onMembers?: ((event: MembersEvent<Status, Meta>) => unknown) | undefined;
    /** The stored messages have arrived, and live ones follow. */
    onSynced?: ((event: SyncedEvent) => unknown) | undefined;
    /** Stored messages may be missing at this place. */
    onGap?: ((event: GapEvent) => unknown) | undefined;
}
export interface SubscriptionStatus<Status = Untyped, Meta = Untyped> {
    state: SubscriptionState;
    /** Last error, until the subscription is in effect. */
    error: SwitchboardError | undefined;
    /** One entry for each user in the topic, with `presence`. */
    members: readonly Member<Status, Meta>[];
}
export interface UseSubscriptionResult<Events = Untyped, Status = Untyped, Meta = Untyped> extends SubscriptionStatus<Status, Meta> {
    /** Sends a message to the other subscribers. Without a topic it only gives `false`. */
    publish: Subscription<Events>['publish'];
}
/** Keeps the names of listeners from becoming the event map. `NoInfer` needs TypeScript 5.4. */
type Uninferred<Events> = [Events][Events extends unknown ? 0 : never];
/** Subscribes to a topic while the component is mounted. Without a topic it does nothing. */
export declare function useSubscription<Events = Untyped, Status = Untyped, Meta = Untyped>(topic: string | null | undefined, options?: UseSubscriptionOptions<Uninferred<Events>, Status, Meta>): UseSubscriptionResult<Events, Status, Meta>;
/** Returns the users in a topic, one entry for each. */
export declare function usePresence<Status = Untyped, Meta = Untyped>(topic: string | null | undefined): readonly Member<Status, Meta>[];
export {};
