/** React hooks. */

'use client';

import { createContext, createElement, type ReactElement, type ReactNode } from 'react';
import { useCallback, useContext, useEffect, useInsertionEffect, useMemo, useRef, useState } from 'react';
import { useSyncExternalStore } from 'react';

import type { Switchboard } from './client.js';
import type { SwitchboardError } from './errors.js';
import type { PublicationOf, PushListeners, PushOf, Untyped } from './events.js';
import type { Subscription } from './subscription.js';
import type { ClientEvents, Continuity, GapEvent, Handler, Member, MembersEvent, Push, State } from './types.js';
import type { SendOptions, SubscribeOptions, SubscriptionState, SyncedEvent, UserId } from './types.js';

const Context = createContext<Switchboard | undefined>(undefined);

/** Number of mounted providers of each client. */
const providers = new WeakMap<Switchboard, number>();

/** Events that change the state of the connection, and that of followed users. */
const STATES = ['connecting', 'connected', 'disconnected'] as const;
const USERS = ['users', 'error', 'disconnected'] as const;

export interface ProviderProps {
  client: Switchboard;
  children?: ReactNode;
}

/** Gives a client to the hooks below it, and keeps it connected while it is mounted. */
export function SwitchboardProvider({ client, children }: ProviderProps): ReactElement {
  useEffect(() => {
    providers.set(client, (providers.get(client) ?? 0) + 1);
    client.connect();
    return () => {
      const left = (providers.get(client) ?? 1) - 1;
      providers.set(client, left);
      if (!left) client.disconnect();
    };
  }, [client]);

  return createElement(Context.Provider, { value: client }, children);
}

/** Returns the client of the nearest provider. */
export function useClient<Events = Untyped>(): Switchboard<Events> {
  const client = useContext(Context);
  if (!client) throw new Error('this hook needs a SwitchboardProvider above it');
  return client as Switchboard<Events>;
}

/** Holds the value of the last render, so that an effect need not run again for a new callback. */
function useLatest<Value>(value: Value): { readonly current: Value } {
  const latest = useRef(value);
  useInsertionEffect(() => {
    latest.current = value;
  });
  return latest;
}

/** Calls `listener` at each such event of the client. */
export function useClientEvent<Name extends keyof ClientEvents>(
  event: Name,
  listener: (value: ClientEvents[Name]) => unknown,
): void {
  const client = useClient();
  const latest = useLatest(listener);

  useEffect(() => {
    const call = (value: ClientEvents[Name]): unknown => latest.current(value);
    client.on(event, call);
    return () => void client.off(event, call);
  }, [client, event, latest]);
}

/** Passes a push to the listener for its event name, which may also be that of a method. */
function dispatch(listeners: PushListeners | undefined, push: Push): unknown {
  const { event } = push;
  if (!listeners || event === undefined || !Object.hasOwn(listeners, event)) return undefined;
  return listeners[event]?.(push.data, push);
}

/** Calls the listener for the event name of each push, to the user or to any topic. */
export function useEvents<Events = Untyped>(listeners: PushListeners<Events>): void {
  const client = useClient();
  const latest = useLatest<PushListeners>(listeners);
  // A listener for all pushes would have the client confirm the messages of other events, too.
  const names = JSON.stringify(Object.keys(listeners).filter((name) => (listeners as PushListeners)[name]));

  useEffect(() => {
    const removals = (JSON.parse(names) as string[]).map((name) => client.onEvent(name, (_, push) => dispatch(latest.current, push)));
    return () => {
      for (const remove of removals) remove();
    };
  }, [client, names, latest]);
}

/** Sets the presence status of the client while the component is mounted. */
export function useStatus(status: unknown): void {
  const client = useClient();
  const latest = useLatest(status);
  // An object that is new at each render changes nothing.
  const text = JSON.stringify(status ?? null);

  useEffect(() => {
    client.setStatus(latest.current);
    return () => {
      client.setStatus(null);
    };
  }, [client, text, latest]);
}

/** Number of mounted components that follow each user, for each client. */
const followers = new WeakMap<Switchboard, Map<string, number>>();

/** Follows users, and returns a function that unfollows those that no other component needs. */
function follow(client: Switchboard, ids: UserId[]): () => void {
  const users = ids.map(String);
  const counts = followers.get(client) ?? new Map<string, number>();
  followers.set(client, counts);
  for (const user of users) counts.set(user, (counts.get(user) ?? 0) + 1);
  client.follow(users);

  const release = (): void => {
    for (const user of users) counts.set(user, (counts.get(user) ?? 1) - 1);
    const unused = users.filter((user) => !counts.get(user));
    for (const user of unused) counts.delete(user);
    client.unfollow(unused);
  };
  // The next run of the effect comes in the same task, and keeps the state of the users that stay.
  return () => void Promise.resolve().then(release);
}

/** Type of these user IDs without their literal values, so that a set of them takes any such ID. */
type Widened<User> = User extends string ? string : number;

/** Follows these users while the component is mounted, and returns the online ones as given. */
export function useFollow<User extends UserId = string>(users: readonly User[]): ReadonlySet<Widened<User>> {
  const client = useClient();
  // The lists are compared as text, so that an array that is new at each render changes nothing.
  const wanted = JSON.stringify(users);
  useEffect(() => follow(client, JSON.parse(wanted) as UserId[]), [client, wanted]);

  const read = (): string => JSON.stringify(users.filter((user) => client.isOnline(user)));
  const online = useClientValue(USERS, read, '[]');
  return useMemo(() => new Set(JSON.parse(online) as Widened<User>[]), [online]);
}

/** Answers the calls of this event while the component is mounted. Without one it does nothing. */
export function useHandler<Data = unknown>(event: string | null | undefined, handler: Handler<Data>): void {
  const client = useClient();
  const latest = useLatest(handler);
  useEffect(() => {
    if (!event) return undefined;
    return client.handle<Data>(event, (data, call) => latest.current(data, call));
  }, [client, event, latest]);
}

/** Returns a value of the client, which can change at these events. */
function useClientValue<Value>(events: readonly (keyof ClientEvents)[], read: () => Value, onServer: Value): Value {
  const client = useClient();
  const watch = useCallback(
    (changed: () => void) => {
      for (const event of events) client.on(event, changed);
      return () => {
        for (const event of events) client.off(event, changed);
      };
    },
    [client, events],
  );
  return useSyncExternalStore(watch, read, () => onServer);
}

/** Returns the state of the connection. */
export function useConnectionState(): State {
  const client = useClient();
  return useClientValue(STATES, () => client.state, 'disconnected');
}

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

const IDLE: SubscriptionStatus = { state: 'unsubscribed', error: undefined, members: [] };
const PENDING: SubscriptionStatus = { ...IDLE, state: 'subscribing' };

/** Subscribes to a topic while the component is mounted. Without a topic it does nothing. */
export function useSubscription<Events = Untyped, Status = Untyped, Meta = Untyped>(
  topic: string | null | undefined,
  options: UseSubscriptionOptions<Uninferred<Events>, Status, Meta> = {},
): UseSubscriptionResult<Events, Status, Meta> {
  const client = useClient();
  const status = useHandle(client, topic, options as UseSubscriptionOptions);
  const publish = useCallback(
    (event: string, data?: unknown, how?: SendOptions) => (topic ? client.publish(topic, event, data, how) : Promise.resolve(false)),
    [client, topic],
  );
  return useMemo(() => ({ ...status, publish }) as UseSubscriptionResult<Events, Status, Meta>, [status, publish]);
}

/** Whether a component has a use for the pushes of its topic. */
function readsPushes({ onPush, events, since, last, remember }: UseSubscriptionOptions): boolean {
  return [onPush, events, since, last].some((option) => option !== undefined) || !!remember;
}

/** Holds a subscription while the component is mounted, and returns its status. */
function useHandle(client: Switchboard, topic: string | null | undefined, options: UseSubscriptionOptions): SubscriptionStatus {
  const latest = useLatest(options);
  const [shown, show] = useState<{ client: Switchboard; topic: string; status: SubscriptionStatus }>();
  /** Last position that the callbacks have had. Another run of the effect continues there. */
  const reached = useRef<{ client: Switchboard; topic: string; position: string | undefined }>(undefined);
  const held = useRef<Subscription>(undefined);
  const { presence, token } = options;
  const isReader = readsPushes(options);
  const hasGetToken = !!options.getToken;

  useEffect(() => {
    if (reached.current?.client !== client || reached.current.topic !== topic) reached.current = undefined;
    if (!topic) return undefined;

    const getToken = hasGetToken ? () => latest.current.getToken?.(topic) ?? null : undefined;
    const { since, last, remember } = latest.current;
    const start = { since: reached.current?.position ?? since, last, remember };
    const handle = client.subscribe(topic, { presence, token, getToken, ...start });
    held.current = handle;

    handle.on('publication', (event) => latest.current.onPublication?.(event));
    handle.on('synced', (event) => latest.current.onSynced?.(event));
    handle.on('gap', (event) => latest.current.onGap?.(event));

    let { error, members } = IDLE;
    const update = (): void => {
      show({ client, topic, status: { state: handle.state, error, members } });
    };
    handle.on('subscribed', (event) => {
      error = undefined;
      update();
      latest.current.onSubscribed?.(event);
    });
    handle.on('members', (event) => {
      if (!presence) return;
      members = [...handle.members.values()];
      update();
      latest.current.onMembers?.(event);
    });
    handle.on('error', (thrown) => {
      error = thrown;
      update();
    });
    handle.on('unsubscribed', () => {
      members = IDLE.members;
      update();
    });
    client.on('connecting', update).on('disconnected', update);

    return () => {
      client.off('connecting', update).off('disconnected', update);
      handle.off('unsubscribed').release();
      show(undefined);
    };
  }, [client, topic, presence, token, hasGetToken, latest]);

  // Only a reader listens to pushes, because a listener keeps others from asking for earlier ones.
  useEffect(() => {
    const handle = held.current;
    if (!isReader) reached.current = undefined;
    if (!topic || !handle || !isReader) return undefined;

    const reach = ({ position }: { position?: string | undefined }): void => {
      if (position) reached.current = { client, topic, position };
    };
    const onPush = (push: Push): unknown => latest.current.onPush?.(push);
    const onEvent = (push: Push): unknown => dispatch(latest.current.events, push);

    handle.on('push', reach).on('push', onPush).on('push', onEvent).on('synced', reach).on('gap', reach);
    return () => void handle.off('push').off('synced', reach).off('gap', reach);
  }, [client, topic, presence, token, hasGetToken, latest, isReader]);

  if (!topic) return IDLE;
  // The render before the effect must not show the status of the former topic.
  return shown?.client === client && shown.topic === topic ? shown.status : PENDING;
}

/** Returns the users in a topic, one entry for each. */
export function usePresence<Status = Untyped, Meta = Untyped>(topic: string | null | undefined): readonly Member<Status, Meta>[] {
  return useSubscription<Untyped, Status, Meta>(topic, { presence: true }).members;
}
