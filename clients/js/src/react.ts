/** React hooks. */

'use client';

import { createContext, createElement, type ReactElement, type ReactNode } from 'react';
import { useCallback, useContext, useEffect, useInsertionEffect, useRef, useState, useSyncExternalStore } from 'react';

import type { Switchboard } from './client.js';
import type { SwitchboardError } from './errors.js';
import type { ClientEvents, Continuity, GapEvent, Handler, Member, MembersEvent, Push, State } from './types.js';
import type { SubscribeOptions, SubscriptionState, SyncedEvent } from './types.js';

const Context = createContext<Switchboard | undefined>(undefined);

/** Number of mounted providers of each client. */
const providers = new WeakMap<Switchboard, number>();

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
export function useClient(): Switchboard {
  const client = useContext(Context);
  if (!client) throw new Error('this hook needs a SwitchboardProvider above it');
  return client;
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

/** Answers the calls of this event while the component is mounted. Without one it does nothing. */
export function useHandler<Data = unknown>(event: string | null | undefined, handler: Handler<Data>): void {
  const client = useClient();
  const latest = useLatest(handler);
  useEffect(() => {
    if (!event) return undefined;
    return client.handle<Data>(event, (data, call) => latest.current(data, call));
  }, [client, event, latest]);
}

const STATES = ['connecting', 'connected', 'disconnected'] as const;

/** Returns the state of the connection. */
export function useConnectionState(): State {
  const client = useClient();
  const watch = useCallback(
    (changed: () => void) => {
      for (const event of STATES) client.on(event, changed);
      return () => {
        for (const event of STATES) client.off(event, changed);
      };
    },
    [client],
  );
  return useSyncExternalStore(watch, () => client.state, (): State => 'disconnected');
}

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

const IDLE: SubscriptionStatus = { state: 'unsubscribed', error: undefined, members: [] };
const PENDING: SubscriptionStatus = { ...IDLE, state: 'subscribing' };

/** Subscribes to a topic while the component is mounted. Without a topic it does nothing. */
export function useSubscription(topic: string | null | undefined, options: UseSubscriptionOptions = {}): SubscriptionStatus {
  const client = useClient();
  const latest = useLatest(options);
  const [shown, show] = useState<{ client: Switchboard; topic: string; status: SubscriptionStatus }>();
  /** Last position that the callbacks have had. Another run of the effect continues there. */
  const reached = useRef<{ client: Switchboard; topic: string; position: string | undefined }>(undefined);
  const { presence, token } = options;
  const hasGetToken = !!options.getToken;
  useEffect(() => {
    if (reached.current?.client !== client || reached.current.topic !== topic) reached.current = undefined;
    if (!topic) return undefined;
    const getToken = hasGetToken ? () => latest.current.getToken?.(topic) ?? null : undefined;
    const { since, last, remember } = latest.current;
    const start = { since: reached.current?.position ?? since, last, remember };
    const handle = client.subscribe(topic, { presence, token, getToken, ...start });
    const reach = ({ position }: { position?: string | undefined }): void => {
      if (position) reached.current = { client, topic, position };
    };
    handle.on('push', reach).on('synced', reach).on('gap', reach);
    handle.on('synced', (event) => latest.current.onSynced?.(event));
    handle.on('gap', (event) => latest.current.onGap?.(event));
    let { error, members } = IDLE;
    const update = (): void => {
      show({ client, topic, status: { state: handle.state, error, members } });
    };
    handle.on('push', (push) => latest.current.onPush?.(push));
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
  if (!topic) return IDLE;
  // The render before the effect must not show the status of the former topic.
  return shown?.client === client && shown.topic === topic ? shown.status : PENDING;
}

/** Returns the users in a topic, one entry for each. */
export function usePresence(topic: string | null | undefined): readonly Member[] {
  return useSubscription(topic, { presence: true }).members;
}
