/** React hooks. */
import { type ReactElement, type ReactNode } from 'react';
import type { Switchboard } from './client.js';
import type { SwitchboardError } from './errors.js';
import type { ClientEvents, Continuity, GapEvent, Handler, Member, MembersEvent, Push, State } from './types.js';
import type { SubscribeOptions, SubscriptionState, SyncedEvent } from './types.js';
export interface ProviderProps {
    client: Switchboard;
    children?: ReactNode;
}
/** Gives a client to the hooks below it, and keeps it connected while it is mounted. */
export declare function SwitchboardProvider({ client, children }: ProviderProps): ReactElement;
/** Returns the client of the nearest provider. */
export declare function useClient(): Switchboard;
/** Calls `listener` at each such event of the client. */
export declare function useClientEvent<Name extends keyof ClientEvents>(event: Name, listener: (value: ClientEvents[Name]) => unknown): void;
/** Answers the calls of this event while the component is mounted. Without one it does nothing. */
export declare function useHandler<Data = unknown>(event: string | null | undefined, handler: Handler<Data>): void;
/** Returns the state of the connection. */
export declare function useConnectionState(): State;
export interface UseSubscriptionOptions extends SubscribeOptions {
    onPush?: ((push: Push) => unknown) | undefined;
    /** Pushes arrive from now on. Without `resumed`, the component loads the state of the topic. */
    onSubscribed?: ((event: Continuity) => unknown) | undefined;
    onMembers?: ((event: MembersEvent) => unknown) | undefined;
    /** The stored messages have arrived, and live ones follow. */
    onSynced?: ((event: SyncedEvent) => unknown) | undefined;
    /** Stored messages may be missing at this place. */
    onGap?: ((event: GapEvent) => unknown) | undefined;
}
export interface SubscriptionStatus {
    state: SubscriptionState;
    /** Last error, until the subscription is in effect. */
    error: SwitchboardError | undefined;
    /** One entry for each user in the topic, with `presence`. */
    members: readonly Member[];
}
/** Subscribes to a topic while the component is mounted. Without a topic it does nothing. */
export declare function useSubscription(topic: string | null | undefined, options?: UseSubscriptionOptions): SubscriptionStatus;
/** Returns the users in a topic, one entry for each. */
export declare function usePresence(topic: string | null | undefined): readonly Member[];
