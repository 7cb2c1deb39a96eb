/** Client of a Switchboard cluster. */
import { Emitter } from './emitter.cjs';
import type { EventData, EventName, PublishArguments, PushListener, Untyped } from './events.cjs';
import type { Subscription } from './subscription.cjs';
import type { ClientEvents, Handler, Identity, Options } from './types.cjs';
import type { SendOptions, State, SubscribeOptions, UserId } from './types.cjs';
/** `Events` maps the event names of pushes to the types of their data. */
export declare class Switchboard<Events = Untyped> extends Emitter<ClientEvents<Events>> {
    private _state;
    private _identity;
    private _session;
    private _confirmations;
    private readonly _urls;
    private readonly _options;
    private readonly _timeoutMs;
    private readonly _credentials;
    private readonly _connector;
    private readonly _store;
    private readonly _streams;
    private readonly _topics;
    private readonly _users;
    private readonly _sends;
    private readonly _publishes;
    private readonly _status;
    /** Handles of the option `topics`. The first `subscribe` of each topic takes its place. */
    private readonly _initial;
    /** Handlers of calls, the newest first. */
    private _handlers;
    /** Last `connected` event. */
    private _connected;
    /** Whether the last `connect` frame had a resume token. */
    private _isResuming;
    /** Calls of `ready` that wait. */
    private readonly _waiting;
    private _ignoreWake;
    private _ignorePageHide;
    /** Creates a client, which connects after `connect()`. Several URLs name several gateways. */
    constructor(url: string | readonly string[], options?: Options<UserId>);
    get state(): State;
    /** Connects, and stays connected until `disconnect()` or a final refusal. */
    connect(): void;
    /** Closes the connection. The next `connect()` calls `getToken`, and continues subscriptions. */
    disconnect(): void;
    /**
     * Disconnects, and forgets the user: token, resume state, subscriptions, status and followed
     * users. The next `connect()` uses this identity, or calls `getToken`.
     */
    reset(identity?: Identity<UserId>): void;
    /**
     * Replaces the token and its rights by this token of the same user, or by one of `getToken`. The
     * connection stays, and so do the subscriptions and followed users that the new token allows.
     */
    refresh(token?: string): Promise<void>;
    /** Waits until the client is connected. */
    ready(timeout?: number): Promise<void>;
    /**
     * Sends a message to the upstream service, and returns the data of the response. The message is
     * sent once: after `connection_lost` or `timeout`, the service may have received it. A volatile
     * message that is dropped or fails gives `undefined`.
     */
    send(event: string, data?: unknown, options?: SendOptions): Promise<unknown>;
    /**
     * Sends a `publication` to the other subscribers of a topic that the token's claim `publish`
     * allows. Gives `true` when the gateways have it. Gives `false` if some gateways or connections
     * did not take it, or if a volatile message is dropped or fails.
     */
    publish<Name extends EventName<Events>>(topic: string, event: Name, ...rest: PublishArguments<EventData<Events, Name>>): Promise<boolean>;
    /**
     * Confirms the user's inbox up to this position, for all devices. Without a connection, the
     * client does that after the next one of the same user has begun.
     */
    confirm(position: string): void;
    /**
     * Sets the `status` that presence shows for this client, also after reconnects: JSON of at most
     * 512 bytes, or `null` for none.
     */
    setStatus(data: unknown): void;
    /**
     * Calls `listener` for the pushes of services with this event name, to the user or to any topic.
     * Returns a function that ends this.
     */
    onEvent<Name extends EventName<Events>>(event: Name, listener: PushListener<EventData<Events, Name>>): () => void;
    /**
     * Answers the calls of this event, and returns a function that ends this. Of several handlers for
     * one event, the newest gets the calls.
     */
    handle<Data = unknown>(event: string, handler: Handler<Data>): () => void;
    /**
     * Subscribes to a topic. Each call returns a handle of its own. `MemberStatus` and `Meta` are the
     * types of `status` and `meta` in its presence.
     */
    subscribe<TopicEvents = Events, MemberStatus = Untyped, Meta = Untyped>(topic: string, options?: SubscribeOptions): Subscription<TopicEvents, MemberStatus, Meta>;
    /** Leaves a topic, and ends all its handles. */
    unsubscribe(topic: string): void;
    /** Reports the online state of these users in `users` events. */
    follow(users: readonly UserId[]): void;
    unfollow(users: readonly UserId[]): void;
    /** Returns the last known state of a followed user, or `undefined` before the first report. */
    isOnline(user: UserId): boolean | undefined;
    /**
     * Checks the connection, and reconnects soon if it is lost. Browsers need no call; see the
     * documentation for React Native.
     */
    probe(): void;
    /** Changes the connection of the parts that write to it. */
    private _use;
    /** Each user has new ones, which the running listeners of the former user can't reach. */
    private _newConfirmations;
    private _expectConfirmation;
    private _noteUsers;
    private _emitPush;
    private _push;
    private _accepts;
    /** Closes the connection without an event, and resumes after this time. */
    private _suspend;
    /** The listener is added anew, so that those of the application can still send messages. */
    private _suspendAtPageHide;
}
