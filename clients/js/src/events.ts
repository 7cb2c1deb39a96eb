/** Listeners for one event name, and the types that an application's event map gives to pushes. */

import { SKIPPED } from './emitter.js';
import type { Publication, Push, SendOptions } from './types.js';

/**
 * Event map of a program that has none: every name is allowed, and its data is `unknown`. A client
 * with an event map is assignable to a client without one.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export type Untyped = any;

/** Name in an event map, such as `{ cursor: { x: number; y: number } }`. */
export type EventName<Events> = unknown extends Events ? string : keyof Events & string;

/** Data of an event. The map is the claim of the application: the client checks no payload. */
export type EventData<Events, Name> = unknown extends Events ? unknown : Events[Name & keyof Events];

/** Push of any event in the map. A check of its `event` narrows its `data`. */
export type PushOf<Events> = unknown extends Events
  ? Push
  : { [Name in keyof Events & string]: Push<Events[Name], Name> }[keyof Events & string];

/** Publication of any event in the map. A check of its `event` narrows its `data`. */
export type PublicationOf<Events> = unknown extends Events
  ? Publication
  : { [Name in keyof Events & string]: Publication<Events[Name], Name> }[keyof Events & string];

/** Arguments of `publish` after the event name. The data is optional if its type allows that. */
export type PublishArguments<Data> = undefined extends Data
  ? [data?: Data, options?: SendOptions]
  : [data: Data, options?: SendOptions];

/** Listener for the pushes of one event name. */
export type PushListener<Data = unknown> = (data: Data, push: Push<Data>) => unknown;

/** Listeners by event name. */
export type PushListeners<Events = Untyped> = {
  [Name in EventName<Events>]?: PushListener<EventData<Events, Name>> | undefined;
};

/** @internal */
export interface PushSource {
  on(event: 'push', listener: (push: Push) => unknown): unknown;
  off(event: 'push', listener: (push: Push) => unknown): unknown;
}

/**
 * Adds a listener for the pushes of one event name, and returns a function that removes it.
 * @internal
 */
export function listenTo<Data>(source: PushSource, event: string, listener: PushListener<Data>): () => void {
  const filter = (push: Push): unknown => {
    if (push.event !== event) return SKIPPED;
    return listener(push.data as Data, push as Push<Data>);
  };

  source.on('push', filter);
  return () => {
    source.off('push', filter);
  };
}
