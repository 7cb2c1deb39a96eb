/** Client of a Switchboard cluster. */

import type { Acknowledge } from './acks.js';
import { type Confirmations, createConfirmations, type Settle } from './confirmations.js';
import { type Connector, createConnector } from './connector.js';
import { createCredentials, type Credentials } from './credentials.js';
import { Emitter, FAILED, SKIPPED } from './emitter.js';
import { appOf, checkUrl, onPageHide, onWake, resolveUrl } from './environment.js';
import { disconnected, SwitchboardError } from './errors.js';
import type { EventData, EventName, PublishArguments, PublicationOf, PushListener, PushOf, PushSource, Untyped } from './events.js';
import { listenTo } from './events.js';
import { HIDDEN_MS, POSITION_LENGTH_MAX, PUBLISHES_PER_S } from './limits.js';
import { type Link, refusal } from './link.js';
import { createOutbox, type Outbox } from './outbox.js';
import { createPositionStore } from './positions.js';
import { type Frame, isStored, PAGE_HIDDEN, type PushFrame, type StreamFrame, type WelcomeFrame, WILL_RESUME } from './protocol.js';
import { createBucket } from './rate.js';
import { createRegistrations, type Registration, type Registrations } from './registrations.js';
import { createSession, type Session } from './session.js';
import { createStatus, type Status } from './status.js';
import { createStore, type Store } from './storage.js';
import { createStoredStreams, type StoredStreams } from './streams.js';
import type { Subscription } from './subscription.js';
import { after, nothing, soon } from './timers.js';
import { type Delivery, type Topic, withoutAck } from './topic.js';
import { createTopics, type Topics } from './topics.js';
import type { ClientEvents, ClosedEvent, ConnectedEvent, Handler, Identity, Options, Publication, Push } from './types.js';
import type { SendOptions, State, SubscribeOptions, UserId } from './types.js';
import { isVolatile, toJson, userName } from './values.js';

const DISCONNECTED = 'disconnected';

interface FollowedUser extends Registration {
  _isOnline?: boolean;
}

/** Waits for the results of listeners. Each failure gives `FAILED`. */
function outcomesOf(results: unknown[]): Promise<unknown[]> {
  // The rejection of a listener stays unhandled, as an error of the application.
  void Promise.all(results);
  return Promise.all(results.map((result) => Promise.resolve(result).catch(() => FAILED)));
}

/** `Events` maps the event names of pushes to the types of their data. */
export class Switchboard<Events = Untyped> extends Emitter<ClientEvents<Events>> {
  private _state: State = DISCONNECTED;
  private _identity: Identity<UserId>;
  private _session: Session;
  private _confirmations: Confirmations;
  private readonly _urls: string[];
  private readonly _options: Options<UserId>;
  private readonly _timeoutMs: number;
  private readonly _credentials: Credentials;
  private readonly _connector: Connector;
  private readonly _store: Store | undefined;
  private readonly _streams: StoredStreams;
  private readonly _topics: Topics;
  private readonly _users: Registrations<FollowedUser>;
  private readonly _sends: Outbox;
  private readonly _publishes: Outbox;
  private readonly _status: Status;
  /** Handles of the option `topics`. The first `subscribe` of each topic takes its place. */
  private readonly _initial = new Map<string, Subscription>();
  /** Handlers of calls, the newest first. */
  private _handlers: { _event: string; _handler: Handler }[] = [];
  /** Last `connected` event. */
  private _connected: ConnectedEvent | undefined;
  /** Whether the last `connect` frame had a resume token. */
  private _isResuming = false;
  /** Calls of `ready` that wait. */
  private readonly _waiting = new Set<() => void>();
  private _ignoreWake = nothing;
  private _ignorePageHide = nothing;

  /** Creates a client, which connects after `connect()`. Several URLs name several gateways. */
  constructor(url: string | readonly string[], options: Options<UserId> = {}) {
    super();
    const urls = [url].flat().map(checkUrl);
    if (!urls.length) throw new TypeError('no gateway URL');

    const { topics = [], inbox = {}, timeout = 10_000, presenceGrace = 5000 } = options;
    const renew = options.getToken && (() => this.refresh());
    this._options = options;
    this._identity = options;
    this._urls = urls;
    this._timeoutMs = timeout;

    this._store = createStore(urls, options);
    this._session = createSession(this._store, true);
    this._confirmations = this._newConfirmations();
    this._credentials = createCredentials(options, timeout);
    this._connector = createConnector(urls, options, timeout, this._credentials, this);

    const positions = createPositionStore(appOf(urls), options, (error) => {
      // A listener must not run while the client builds a frame.
      soon(() => {
        this._failed(error);
      });
    });
    this._streams = createStoredStreams(inbox, positions, timeout, (gap) => {
      this._topics._push(withoutAck(gap));
    });
    this._topics = createTopics(timeout, presenceGrace, renew, this._streams, this);
    this._users = createRegistrations(timeout, 'follow', 'users', renew, (_, error) => {
      if (error) this._failed(error);
    });

    this._sends = createOutbox(timeout, this);
    this._publishes = createOutbox(timeout, this, createBucket(PUBLISHES_PER_S), toJson);
    this._status = createStatus(timeout, (error) => {
      this._failed(error);
    });

    for (const topic of topics) this._initial.set(topic, this.subscribe(topic));
  }

  get state(): State {
    return this._state;
  }

  /** Connects, and stays connected until `disconnect()` or a final refusal. */
  connect(): void {
    if (this._state !== DISCONNECTED) return;

    // The connector shares the array.
    Object.assign(this._urls, this._urls.map(resolveUrl));
    this._ignoreWake = onWake((wasFrozen) => {
      if (wasFrozen) this._connector._link?._thawed();
      this.probe();
    });
    this._suspendAtPageHide();

    this._connector._start();
    this._lost('connecting', { code: 0, reason: 'connect called' });
  }

  /** Closes the connection. The next `connect()` calls `getToken`, and continues subscriptions. */
  disconnect(): void {
    if (this._state === DISCONNECTED) return;
    this._confirmations._flush();
    this._connector._stop();
    this._lost(DISCONNECTED, { code: 0, reason: 'disconnect called' });
  }

  /**
   * Disconnects, and forgets the user: token, resume state, subscriptions, status and followed
   * users. The next `connect()` uses this identity, or calls `getToken`.
   */
  reset(identity: Identity<UserId> = {}): void {
    const wasRunning = this._state !== DISCONNECTED;
    this._confirmations._flush();
    this._connector._stop();
    this._lost(DISCONNECTED);

    this._identity = identity;
    this._credentials._use(identity.token);
    this._session = createSession(this._store);
    this._confirmations = this._newConfirmations();
    this._store?._clear();
    this._users._items.clear();
    this._users._held.clear();
    this._status._set(null);
    this._streams._reset();
    this._topics._reset();

    if (wasRunning) this._emit(DISCONNECTED, { code: 0, reason: 'reset called' });
  }

  /**
   * Replaces the token and its rights by this token of the same user, or by one of `getToken`. The
   * connection stays, and so do the subscriptions and followed users that the new token allows.
   */
  async refresh(token?: string): Promise<void> {
    if (this._state !== DISCONNECTED) await this._connector._refresh(token);
    else if (token) this._credentials._use(token);
    else this._credentials._expire();
  }

  /** Waits until the client is connected. */
  ready(timeout = this._timeoutMs): Promise<void> {
    return new Promise((resolve, reject) => {
      const settle = (): void => {
        stop();
        this._waiting.delete(settle);
        if (this._state === 'connected') resolve();
        else reject(this._state === DISCONNECTED ? disconnected() : new SwitchboardError('timeout', 'not connected', true));
      };
      const wait = (): void => {
        if (this._state === 'connecting') this._waiting.add(settle);
        else settle();
      };

      const stop = after(timeout, settle);
      // `connect()` may follow in the same task: React runs the effects of children first.
      if (this._state === DISCONNECTED) soon(wait);
      else wait();
    });
  }

  /**
   * Sends a message to the upstream service, and returns the data of the response. The message is
   * sent once: after `connection_lost` or `timeout`, the service may have received it. A volatile
   * message that is dropped or fails gives `undefined`.
   */
  async send(event: string, data?: unknown, options?: SendOptions): Promise<unknown> {
    return (await this._sends._submit({ type: 'send', event, data }, isVolatile(options)))?.data;
  }

  /**
   * Sends a `publication` to the other subscribers of a topic that the token's claim `publish`
   * allows. Gives `true` when the gateways have it. Gives `false` if some gateways or connections
   * did not take it, or if a volatile message is dropped or fails.
   */
  publish<Name extends EventName<Events>>(topic: string, event: Name, ...rest: PublishArguments<EventData<Events, Name>>): Promise<boolean> {
    const [data, options] = rest;
    return this._publish(topic, event, data, options);
  }

  /**
   * Confirms the user's inbox up to this position, for all devices. Without a connection, the
   * client does that after the next one of the same user has begun.
   */
  confirm(position: string): void {
    if (typeof position !== 'string' || position.length > POSITION_LENGTH_MAX) throw new TypeError('not a position');
    this._confirmations._confirm(position);
  }

  /**
   * Sets the `status` that presence shows for this client, also after reconnects: JSON of at most
   * 512 bytes, or `null` for none.
   */
  setStatus(data: unknown): void {
    this._status._set(data);
  }

  /**
   * Calls `listener` for the pushes of services with this event name, to the user or to any topic.
   * Returns a function that ends this.
   */
  onEvent<Name extends EventName<Events>>(event: Name, listener: PushListener<EventData<Events, Name>>): () => void {
    return listenTo(this as PushSource, event, listener);
  }

  /**
   * Answers the calls of this event, and returns a function that ends this. Of several handlers for
   * one event, the newest gets the calls.
   */
  handle<Data = unknown>(event: string, handler: Handler<Data>): () => void {
    const entry = { _event: event, _handler: handler as Handler };
    this._handlers.unshift(entry);
    return () => {
      this._handlers = this._handlers.filter((other) => other !== entry);
    };
  }

  /**
   * Subscribes to a topic. Each call returns a handle of its own. `MemberStatus` and `Meta` are the
   * types of `status` and `meta` in its presence.
   */
  subscribe<TopicEvents = Events, MemberStatus = Untyped, Meta = Untyped>(
    topic: string,
    options: SubscribeOptions = {},
  ): Subscription<TopicEvents, MemberStatus, Meta> {
    this._initial.get(topic)?.release();
    this._initial.delete(topic);
    return this._topics._subscribe(topic, options) as Subscription<TopicEvents, MemberStatus, Meta>;
  }

  /** Leaves a topic, and ends all its handles. */
  unsubscribe(topic: string): void {
    this._topics._unsubscribe(topic);
  }

  /** Reports the online state of these users in `users` events. */
  follow(users: readonly UserId[]): void {
    const { _items: items } = this._users;
    for (const user of Array.from(users, userName)) items.set(user, items.get(user) ?? {});
    this._users._update();
  }

  unfollow(users: readonly UserId[]): void {
    for (const user of users) this._users._items.delete(userName(user));
    this._users._update();
  }

  /** Returns the last known state of a followed user, or `undefined` before the first report. */
  isOnline(user: UserId): boolean | undefined {
    return this._users._items.get(userName(user))?._isOnline;
  }

  /**
   * Checks the connection, and reconnects soon if it is lost. Browsers need no call; see the
   * documentation for React Native.
   */
  probe(): void {
    if (this._state !== DISCONNECTED) this._connector._probe();
  }

  /** @internal */
  async _publish(topic: string, event: string, data: unknown, options?: SendOptions): Promise<boolean> {
    const volatile = isVolatile(options) ? true : undefined;
    const answer = await this._publishes._submit({ type: 'publish', topic, event, data, volatile }, volatile);
    return !!answer && !(answer.data as { failed?: number } | undefined)?.failed;
  }

  /** @internal */
  _greeting(): object {
    const { meta } = this._identity;
    const user = userName(this._identity.user);
    const { device, heartbeat } = this._options;
    const subject = user ?? userName(this._credentials._claims().sub);

    const wanted = this._topics._greeting();
    const resume = this._session._position(subject, [...wanted.keys()]);
    const starts = this._streams._greeting(subject, this._session._inherited(), !!resume);
    const topics = [...wanted]
      .filter(([name, topic]) => !topic._authorize && !this._streams._hasStart(name))
      .map(([name]) => name);
    this._isResuming = !!resume;

    // A handler may be added at any time. Until then callers get `no_handler` at once.
    const features = { topic_events: true, calls: true };
    return { user, device, meta, resume, topics, heartbeat_ms: heartbeat && Math.ceil(heartbeat), ...features, ...starts };
  }

  /** @internal */
  _isClaimed(topic: string): boolean {
    const names = [this._credentials._claims().topics].flat();
    return names.some((name) => typeof name === 'string' && name.split('{user}').join(this._connected?.user) === topic);
  }

  /** @internal */
  _failed(error: SwitchboardError): void {
    this._emit('error', error);
  }

  /** @internal */
  _lost(state: State, event?: ClosedEvent): void {
    this._state = state;
    this._topics._lost(state === DISCONNECTED);
    this._use();

    if (state === DISCONNECTED) {
      this._sends._stop();
      this._publishes._stop();
      this._ignoreWake();
      this._ignorePageHide();
      for (const settle of this._waiting) settle();
    }

    if (event) this._emit(state as 'connecting', event);
  }

  /** @internal */
  _welcomed(link: Link, frame: WelcomeFrame): void {
    const inherited = this._session._inherited();
    if (inherited?.user === frame.user) this._confirmations._latest = inherited.confirmed;

    const arrival = this._session._welcomed(link, frame);
    const event = { ...frame, resumed: arrival.resumed, missed: arrival.missed, transport: link._channel._transport };
    delete event.resume;

    const isPositioned = this._streams._welcomed(link, frame.user);
    this._state = 'connected';
    this._connected = event;
    this._suspendAtPageHide();

    this._use(link, arrival._isOtherUser);
    for (const settle of this._waiting) settle();
    this._topics._welcomed(link, arrival, this._isResuming);

    this._emit('connected', event);
    // Only `connect` can start the inbox, and an opaque token shows its user no sooner than this.
    if (!isPositioned && link === this._connector._link) this._suspend(0, WILL_RESUME);
  }

  /** @internal */
  _received(link: Link, frame: Frame): void {
    if (frame.type === 'push') {
      this._push(link, frame);
    } else if (frame.type === 'synced' || frame.type === 'gap' || frame.type === 'position') {
      if (this._accepts(link, frame)) this._topics._push(withoutAck(frame));
    } else if (frame.type === 'call') {
      link._calls._run(frame, this._handlers.find((entry) => entry._event === frame.event)?._handler);
    } else if (frame.type === 'cancel') {
      link._calls._cancel(frame);
    } else if (link !== this._connector._link) {
      // After a move, the old connection has nothing else to say.
    } else if (frame.type === 'presence') {
      this._topics._show(frame);
    } else if (frame.type === 'subscribed' || frame.type === 'unsubscribed') {
      this._topics._decide(frame);
    } else if (frame.type === 'users') {
      this._noteUsers(frame.online, true);
      this._noteUsers(frame.offline, false);
      this._emit('users', frame);
    } else if (frame.type === 'error') {
      // The error about a right that a new token has lost names neither its topic nor its user.
      if (frame.code === 'forbidden' && !frame.re) {
        this._topics._recheck();
        this._users._recheck(this._users._items.values());
      }
      // An answer may cross the end of its call.
      if (frame.code !== 'unknown_call') this._failed(refusal(frame));
    } else if (frame.type === 'rebound' && this._connected) {
      // The gateway had lost its session, and the client missed unstored pushes meanwhile.
      this._connected = { ...this._connected, ...frame, resumed: false, missed: true };
      this._emit('connected', this._connected);
      this._topics._rebound();
    }
  }

  /** @internal */
  _deliver({ _frame: frame, _acknowledge: acknowledge }: Delivery, subscribed?: Topic): void {
    const { topic, position } = frame;
    const deliver = (): void => {
      if (frame.type === 'push') {
        this._emitPush(frame, acknowledge, subscribed);
      } else if (frame.type === 'synced') {
        const event = { topic, position, recovered: frame.recovered };
        this._emit('synced', event);
        subscribed?._emit('synced', event);
      } else if (frame.type === 'gap') {
        const event = { topic, position, reason: frame.reason };
        const settle = frame.reason === 'lost' ? this._expectConfirmation(frame) : nothing;
        const results = this._emit('gap', event);
        subscribed?._emit('gap', event);
        // No later page could show the lost messages, so a gap needs no listener.
        void outcomesOf(results).then((all) => {
          settle(!all.includes(FAILED));
        });
      }
    };

    if (isStored(frame)) this._streams._pass(frame, deliver);
    else deliver();
  }

  /** Changes the connection of the parts that write to it. */
  private _use(link?: Link, isOtherUser?: boolean): void {
    if (isOtherUser) {
      this._confirmations._use();
      this._confirmations = this._newConfirmations();
    }

    this._confirmations._use(link);
    this._status._use(link, isOtherUser);
    this._users._use(link);
    this._sends._use(link);
    this._publishes._use(link);
  }

  /** Each user has new ones, which the running listeners of the former user can't reach. */
  private _newConfirmations(): Confirmations {
    return createConfirmations(this._options.inbox?.confirm ?? true);
  }

  private _expectConfirmation({ topic, position }: StreamFrame): Settle {
    return position && !topic ? this._confirmations._expect(position) : nothing;
  }

  private _noteUsers(users: string[], isOnline: boolean): void {
    for (const user of users) {
      const followed = this._users._items.get(user);
      if (followed) followed._isOnline = isOnline;
    }
  }

  private _emitPush(frame: PushFrame, acknowledge: Acknowledge, subscribed?: Topic): void {
    const { seq, id, event, topic, position, at, from, volatile, data, data_b64: base64 } = frame;
    // A client chooses `event` and `data` freely, so it could pose as a service.
    if (from) {
      const publication = { id, event, data, topic, from, volatile: !!volatile } as Publication;
      this._emit('publication', publication as PublicationOf<Events>);
      subscribed?._emit('publication', publication);
      acknowledge();
      return;
    }

    const push: Push = {
      id,
      event,
      data: base64 === undefined ? data : Uint8Array.from(atob(base64), (char) => char.charCodeAt(0)),
      topic,
      seq,
      position,
      at,
      reply: (answer) => {
        if (acknowledge('', answer ?? null) === false) this._failed(new SwitchboardError('too_late', 'reply after the ack'));
      },
    };

    const settle = this._expectConfirmation(frame);
    const results = [...this._emit('push', push as PushOf<Events>), ...(subscribed?._emit('push', push) ?? [])];
    // A listener that returns a promise may reply later, also after another one has failed.
    void outcomesOf(results).then((all) => {
      const hasFailed = all.includes(FAILED);
      acknowledge(hasFailed ? 'listener_failed' : '');
      settle(!hasFailed && all.some((outcome) => outcome !== SKIPPED));
    });
  }

  private _push(link: Link, frame: PushFrame): void {
    if (frame.volatile) {
      // After a move, a late one of the old connection would overwrite newer ones.
      if (link === this._connector._link && this._session._isNew(link, frame)) this._topics._push(withoutAck(frame));
      return;
    }

    const isNew = this._session._isNew(link, frame);
    if (!frame.position || this._accepts(link, frame)) {
      const acknowledge = frame.ack ? link._pushes._expectAck(frame.seq) : nothing;
      if (isNew) this._topics._push({ _frame: frame, _acknowledge: acknowledge });
      else acknowledge();
    } else if (frame.ack) {
      // An ignored stored push comes again. A receipt for it would look like its acknowledgement.
      link._pushes._skip(frame.seq);
      return;
    }
    link._pushes._received(link, frame.seq);
  }

  private _accepts(link: Link, frame: StreamFrame): boolean {
    return this._topics._isLeaving(frame.topic ?? '') || this._streams._accepts(link, frame);
  }

  /** Closes the connection without an event, and resumes after this time. */
  private _suspend(delayMs: number, code?: number): void {
    this._connector._suspend(delayMs, code);
    this._lost('connecting');
  }

  /** The listener is added anew, so that those of the application can still send messages. */
  private _suspendAtPageHide(): void {
    this._ignorePageHide();
    this._ignorePageHide = onPageHide(() => {
      const { _confirmations: confirmations } = this;
      confirmations._flush();
      this._session._save(this._topics._saved(), this._streams._saved(confirmations._isBehind()), confirmations._latest);
      // The user may log out before this page returns from the back/forward cache.
      this._credentials._expire();
      // Without a storage, the next page can't resume.
      this._suspend(HIDDEN_MS, this._store && PAGE_HIDDEN);
    });
  }
}
