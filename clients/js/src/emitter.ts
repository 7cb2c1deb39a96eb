/** Typed event emitter. */

import { after } from './timers.js';

export type Listener<Value> = (value: Value) => unknown;

/**
 * Result of a listener that has thrown.
 * @internal
 */
export const FAILED = {};

/**
 * Result of a listener that is for another event name.
 * @internal
 */
export const SKIPPED = {};

/** Source of events with one value each. */
export class Emitter<Events extends object> {
  /** Listeners of each event, and whether they are called only once. */
  private readonly _listeners: { [Name in keyof Events]?: Map<Listener<Events[Name]>, boolean> } = {};

  /** Calls `listener` at each event. */
  on<Name extends keyof Events>(event: Name, listener: Listener<Events[Name]>): this {
    return this._add(event, listener);
  }

  /** Calls `listener` at the next event. */
  once<Name extends keyof Events>(event: Name, listener: Listener<Events[Name]>): this {
    return this._add(event, listener, true);
  }

  /** Removes a listener, or all listeners of the event. */
  off<Name extends keyof Events>(event: Name, listener?: Listener<Events[Name]>): this {
    const listeners = this._listeners[event];
    if (listener) listeners?.delete(listener);
    else listeners?.clear();
    return this;
  }

  /** @internal */
  _listenersOf<Name extends keyof Events>(event: Name): Listener<Events[Name]>[] {
    return [...(this._listeners[event]?.keys() ?? [])];
  }

  /**
   * Calls the listeners of an event that are not in `called`, adds them, and returns their results.
   * @internal
   */
  _emit<Name extends keyof Events>(event: Name, value: Events[Name], called?: Set<unknown>): unknown[] {
    return [...(this._listeners[event] ?? [])].map(([listener, once]) => {
      if (once) this._listeners[event]?.delete(listener);
      if (called?.has(listener)) return undefined;
      called?.add(listener);

      try {
        return listener(value);
      } catch (error) {
        // The error belongs to the application, and must not stop the client.
        after(0, () => {
          throw error;
        });
        return FAILED;
      }
    });
  }

  /** @internal */
  _add<Name extends keyof Events>(event: Name, listener: Listener<Events[Name]>, once = false): this {
    const listeners = this._listeners[event] ?? new Map<Listener<Events[Name]>, boolean>();
    listeners.set(listener, once);
    this._listeners[event] = listeners;
    return this;
  }
}
