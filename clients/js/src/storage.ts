/**
 * Resume state between two loads of a page. A client writes it when the page goes away, and the
 * next page removes it. So the storage of a living tab has none, and a duplicate of the tab starts
 * anew.
 */

import type { StreamFrame } from './protocol.js';
import type { Options, UserId } from './types.js';

/** Confirmed subscription: whether it lacks pushes, and the pushes that no listener has got. */
export type SavedTopic = [name: string, hasGap: boolean, backlog: StreamFrame[]];

/** State of one client. Another version of the library may read it, so no name is mangled. */
export interface ResumeState {
  /** User as the gateway named it. */
  user: string;
  /** User as the options or the token name it. */
  subject: unknown;
  token: string;
  seq: number;
  ids: string[];
  topics: SavedTopic[];
  /** Positions by topic; that of the inbox has an empty name. */
  positions?: [name: string, position: string][] | undefined;
  /** Last confirmation of the inbox, which may not have arrived. */
  confirmed?: string | undefined;
}

interface Entry extends ResumeState {
  page: number;
  client: number;
}

export interface Store {
  /**
   * Whether the page was reloaded, so that a client without saved state may have missed pushes. A
   * crash or a full storage leaves no state, just as a page that never connected.
   */
  _isReload: boolean;
  /** Removes and returns the state of this subject that shares most of these topics. */
  _take(subject: unknown, topics: string[]): ResumeState | undefined;
  /** Replaces or removes the state of this client, and keeps that of other clients of the page. */
  _put(saved?: ResumeState): void;
  _clear(): void;
}

export function createStore(urls: readonly string[], { storage, device }: Options<UserId>): Store | undefined {
  const scope = globalThis as Partial<typeof globalThis>;
  if (storage === null || !(storage ?? scope.document)) return undefined;

  const key = `switchboard.1 ${JSON.stringify([[...urls].sort(), device])}`;
  const timing = scope.performance as Partial<Performance> | undefined;
  const [navigation] = (timing?.getEntriesByType?.('navigation') ?? []) as PerformanceNavigationTiming[];
  const isReload = navigation?.type === 'reload';
  const page = timing?.timeOrigin ?? 0;
  const client = Math.random();

  /** Returns whether the change was stored. Each access to a blocked or full storage throws. */
  const change = (edit: (entries: Entry[]) => Entry[]): boolean => {
    try {
      const place = storage ?? sessionStorage;
      const text = place.getItem(key);
      // An older state must not outlive a failure.
      if (text) place.removeItem(key);

      const entries = edit(JSON.parse(text ?? '[]') as Entry[]);
      if (entries.length) place.setItem(key, JSON.stringify(entries));
      return true;
    } catch {
      return false;
    }
  };

  return {
    _isReload: isReload,
    _take(subject, topics) {
      const shared = (entry: Entry): number => entry.topics.filter(([name]) => topics.includes(name)).length;
      let found: Entry | undefined;
      const isTaken = change((entries) => {
        // A page that was reached in another way may not expect the pushes of its predecessor.
        if (!storage && !isReload) return [];
        [found] = entries.filter((entry) => entry.subject === subject).sort((a, b) => shared(b) - shared(a));
        return entries.filter((entry) => entry !== found);
      });
      return isTaken ? found : undefined;
    },
    _put(saved) {
      change((entries) => {
        const others = entries.filter((entry) => entry.client !== client);
        return saved ? [...others.filter((entry) => entry.page === page), { ...saved, page, client }] : others;
      });
    },
    _clear() {
      change(() => []);
    },
  };
}
