/** Options and events of the client. */
import type { SwitchboardError } from './errors.js';
import type { PublicationOf, PushOf, Untyped } from './events.js';
/** Constructor of WebSockets, as in browsers and in the package `ws`. */
export type WebSocketConstructor = new (url: string, protocols?: string | string[]) => {
    send(data: string): void;
    close(code?: number): void;
};
/** Way to a gateway: a WebSocket, or server-sent events with POST requests. */
export type Transport = 'websocket' | 'sse';
/** User ID. An integer names the same user as the string of its digits, which events show. */
export type UserId = string | number;
/** Subscriber of a topic. `Status` and `Meta` are claims of the application, and not checked. */
export interface Member<Status = Untyped, Meta = Untyped> {
    user: string;
    device?: string;
    meta?: unknown extends Meta ? Record<string, unknown> : Meta;
    /** Value that the subscriber has given to `setStatus`. */
    status?: unknown extends Status ? unknown : Status;
}
export type State = 'disconnected' | 'connecting' | 'connected';
export type SubscriptionState = 'subscribing' | 'subscribed' | 'unsubscribed';
/** Function that returns a new token, or `null` if the user gets none. */
export type TokenSource = () => string | null | Promise<string | null>;
/** Options that belong to a user. */
export interface Identity<User extends UserId = string> {
    /** User ID. With a token, the token names the user. */
    user?: User;
    token?: string;
    /** Data about a client without authentication, which lookups and presence show. */
    meta?: Record<string, unknown>;
}
/** Place for the resume state, such as `sessionStorage`. */
export interface ResumeStorage {
    getItem(key: string): string | null;
    setItem(key: string, value: string): void;
    removeItem(key: string): void;
}
/**
 * Start of the inbox or of a topic, if its messages are stored. By default the inbox starts after
 * the user's confirmed messages, and a topic starts now.
 */
export interface StartOptions {
    /** Position after which the messages begin. It wins over the other options. */
    since?: string | undefined;
    /** Number of earlier messages to begin with, if there is no position. */
    last?: number | undefined;
    /** Whether the position is kept in `positionStorage`, so that the next visit continues there. */
    remember?: boolean | undefined;
}
export interface InboxOptions extends StartOptions {
    /**
     * Whether the client confirms each message when its listeners have handled it; default `true`.
     * Otherwise the application calls `confirm`.
     */
    confirm?: boolean | undefined;
}
export interface Options<User extends UserId = string> extends Identity<User> {
    /**
     * Returns a new token: before the first connection without `token`, after `disconnect()`, before
     * the current one expires, and after a refusal. `null` means that the user may not connect.
     */
    getToken?: TokenSource;
    device?: string;
    /** Topics of the first subscriptions. */
    topics?: readonly string[];
    /** Start and confirmation of the stored messages to the user. */
    inbox?: InboxOptions;
    /** Place for the positions of `remember`; default `localStorage`. */
    positionStorage?: ResumeStorage;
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
    /** Allowed transports; default both. Then `sse` is used only where WebSockets are blocked. */
    transports?: readonly Transport[];
    /** `fetch` for the transport `sse`, with a streamed body; default: the global one. */
    fetch?: typeof fetch;
}
export interface SubscribeOptions extends StartOptions {
    /** Whether the subscription shows the subscribers. A token needs the claim `presence` for it. */
    presence?: boolean | undefined;
    /** Token of the same user with this topic in its claim `topic`. */
    token?: string | undefined;
    /** Returns such a token: before the first request without `token`, and after a refusal. */
    getToken?: ((topic: string) => ReturnType<TokenSource>) | undefined;
}
export interface SendOptions {
    /**
     * Whether the message is dropped, not queued, while the client is offline or behind its rate.
     * The promise of a volatile message never rejects.
     */
    volatile?: boolean | undefined;
}
/** Client that has published a message, as its gateway has verified it. */
export interface Sender {
    user: string;
    connection: string;
}
/** Message that another client has published. That client chooses `event` and `data` freely. */
export interface Publication<Data = unknown, Name = string | undefined> {
    id: string;
    event: Name;
    data: Data;
    topic: string;
    from: Sender;
    /** Whether the sender has published the message as volatile. */
    volatile: boolean;
}
/** Message from a service. */
export interface Push<Data = unknown, Name = string | undefined> {
    id: string;
    event: Name;
    /** JSON value, or `Uint8Array` if the service sent bytes. */
    data: Data;
    topic: string | undefined;
    seq: number;
    /** Position in the inbox or the topic, if the message is stored. */
    position?: string | undefined;
    /** Time at which the message was stored, such as `2030-01-31T12:00:00.000Z`. */
    at?: string | undefined;
    /**
     * Answers the service, if it waits for an acknowledgement. Call it before the listener returns,
     * or before its promise ends.
     */
    reply: (data: unknown) => void;
}
/** Request of a service that waits for the answer of this client. */
export interface Call {
    id: string;
    event: string;
    /**
     * Aborts when no answer can reach the caller any more. Its `reason` is a `SwitchboardError` with
     * the code `cancelled`, `timeout` or `connection_lost`.
     */
    signal: AbortSignal;
    /** Time for the answer, in milliseconds. */
    timeoutMs: number;
}
/**
 * Function that answers calls with its result, or with that of its promise. `Data` is the claim of
 * the application: the client does not check the payload.
 */
export type Handler<Data = unknown> = (data: Data, call: Call) => unknown;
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
    transport?: Transport;
}
/** Place in the inbox or, with `topic`, in a topic. */
export interface StreamEvent {
    topic: string | undefined;
    /** Position from which the stream continues; `undefined` if there is none. */
    position: string | undefined;
}
export interface SyncedEvent extends StreamEvent {
    /** Whether the stream had a start to catch up from, and no gap since. */
    recovered: boolean;
}
export interface GapEvent extends StreamEvent {
    reason: 'lost' | 'no_position' | 'invalid_position' | 'not_stored';
}
/** Events of stored messages. The client has those of all streams. */
export interface StreamEvents {
    /** The stored messages have arrived, and live ones follow. */
    synced: SyncedEvent;
    /** Stored messages may be missing at this place. */
    gap: GapEvent;
}
export interface ClosedEvent {
    /** Close code; 0 if the application made the call. */
    code: number;
    reason: string;
}
export interface ClientEvents<Events = Untyped> extends StreamEvents {
    connecting: ClosedEvent;
    connected: ConnectedEvent;
    disconnected: ClosedEvent;
    error: SwitchboardError;
    push: PushOf<Events>;
    publication: PublicationOf<Events>;
    /** A service has subscribed the client to a topic. */
    subscribed: {
        topic: string;
    };
    /** A service or a new token has ended a subscription, or one by a service is lost. */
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
/**
 * Change of the connections in a topic. A client that resumes gets a new connection ID, so it is in
 * both objects, with `replaces` and `replacedBy`. It has neither joined nor left.
 */
export interface PresenceEvent<Status = Untyped, Meta = Untyped> {
    /** New or changed subscribers, by connection. */
    joins: Record<string, Member<Status, Meta> & {
        replaces?: string;
    }>;
    leaves: Record<string, Member<Status, Meta> & {
        replacedBy?: string;
    }>;
    /** Number of subscribers. */
    count: number;
}
/** Change of the users in a topic. */
export interface MembersEvent<Status = Untyped, Meta = Untyped> {
    joins: Member<Status, Meta>[];
    leaves: Member<Status, Meta>[];
    /** Users who stay, with another `status`, `meta` or `device`. */
    updates: Member<Status, Meta>[];
}
export interface SubscriptionEvents<Events = Untyped, Status = Untyped, Meta = Untyped> extends StreamEvents {
    /** The subscription is in effect. */
    subscribed: Continuity;
    unsubscribed: {
        reason: string;
    };
    push: PushOf<Events>;
    publication: PublicationOf<Events>;
    presence: PresenceEvent<Status, Meta>;
    members: MembersEvent<Status, Meta>;
    error: SwitchboardError;
}
