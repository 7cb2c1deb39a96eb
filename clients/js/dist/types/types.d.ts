/** Options and events of the client. */
import type { SwitchboardError } from './errors.js';
/** Constructor of WebSockets, as in browsers and in the package `ws`. */
export type WebSocketConstructor = new (url: string, protocols?: string | string[]) => {
    send(data: string): void;
    close(code?: number): void;
};
/** Subscriber of a topic. */
export interface Member {
    user: string;
    device?: string;
    meta?: Record<string, unknown>;
}
export type State = 'disconnected' | 'connecting' | 'connected';
export type SubscriptionState = 'subscribing' | 'subscribed' | 'unsubscribed';
/** Function that returns a new token, or `null` if the user gets none. */
export type TokenSource = () => string | null | Promise<string | null>;
/** Options that belong to a user. */
export interface Identity {
    /** User ID. With a token, the token names the user. */
    user?: string;
    token?: string;
    /** Data about this client, which lookups and presence show. */
    meta?: Record<string, unknown>;
}
/** Place for the resume state, such as `sessionStorage`. */
export interface ResumeStorage {
    getItem(key: string): string | null;
    setItem(key: string, value: string): void;
    removeItem(key: string): void;
}
export interface Options extends Identity {
    /**
     * Returns a new token: before the first connection without `token`, after `disconnect()`, before
     * the current one expires, and after a refusal. `null` means that the user may not connect.
     */
    getToken?: TokenSource;
    device?: string;
    /** Topics of the first subscriptions. */
    topics?: readonly string[];
    /** Heartbeat to ask the gateway for, in milliseconds, from 1,000; default: the gateway's. */
    heartbeat?: number;
    /** Time for which `members` keeps a user without a connection, in milliseconds; default 5,000. */
    presenceGrace?: number;
    /**
     * Place for the resume state between two pages; `null` for none. By default `sessionStorage` is
     * used, and only after a reload.
     */
    storage?: ResumeStorage | null;
    /** Longest delay before the first reconnect, in milliseconds; default 500. */
    minReconnectDelay?: number;
    /** Longest delay before any reconnect, in milliseconds; default 20,000. */
    maxReconnectDelay?: number;
    /** Longest wait for a connection or an answer, in milliseconds; default 10,000. */
    timeout?: number;
    /** Constructor of WebSockets; default: the global one. */
    WebSocket?: WebSocketConstructor;
}
export interface SubscribeOptions {
    /** Whether the subscription shows the subscribers of the topic. */
    presence?: boolean | undefined;
    /** Token of the same user that allows this topic. */
    token?: string | undefined;
    /** Returns such a token: before the first request without `token`, and after a refusal. */
    getToken?: ((topic: string) => ReturnType<TokenSource>) | undefined;
}
/** Message from a service. */
export interface Push {
    id: string;
    event: string | undefined;
    /** JSON value, or `Uint8Array` if the service sent bytes. */
    data: unknown;
    topic: string | undefined;
    seq: number;
    /** Answers the service, if it waits for an acknowledgement. */
    reply: (data: unknown) => void;
}
/** Relation of a connection or subscription to the pushes before it. */
export interface Continuity {
    /**
     * Whether the listeners have got every push since the last such event. Otherwise, and so at the
     * first event, the application loads the state that it shows.
     */
    resumed: boolean;
    /** Whether pushes may have been lost since an earlier connection, also one before a reload. */
    missed: boolean;
}
export interface ConnectedEvent extends Continuity {
    connection: string;
    user: string;
    gateway: string;
    revision: number;
}
export interface ClosedEvent {
    /** Close code; 0 if the application made the call. */
    code: number;
    reason: string;
}
export interface ClientEvents {
    connecting: ClosedEvent;
    connected: ConnectedEvent;
    disconnected: ClosedEvent;
    error: SwitchboardError;
    push: Push;
    /** A service has subscribed the client to a topic. */
    subscribed: {
        topic: string;
    };
    /** A service has unsubscribed the client, or a subscription by a service is lost. */
    unsubscribed: {
        topic: string;
    };
    /** Online state of followed users. */
    users: {
        online: string[];
        offline: string[];
        revision: number;
    };
}
/** Change of the subscribers of a topic. */
export interface PresenceEvent {
    /** New or changed subscribers, by connection. */
    joins: Record<string, Member>;
    leaves: Record<string, Member>;
    /** Number of subscribers. */
    count: number;
}
/** Change of the users in a topic. Both lists are empty if only the data of a member changed. */
export interface MembersEvent {
    joins: Member[];
    leaves: Member[];
}
export interface SubscriptionEvents {
    /** The subscription is in effect. */
    subscribed: Continuity;
    unsubscribed: {
        reason: string;
    };
    push: Push;
    presence: PresenceEvent;
    members: MembersEvent;
    error: SwitchboardError;
}
