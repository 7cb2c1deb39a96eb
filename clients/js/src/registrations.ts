/** Names that the gateway holds for a client: topics, and followed users. */

import { type SwitchboardError, toError } from './errors.js';
import { RECHECK_MS, RETRY_MS } from './limits.js';
import type { Link } from './link.js';
import type { StoredStreams } from './streams.js';
import { after, nothing, randomBelow, soon } from './timers.js';

/** Topic or user that the application wants. */
export interface Registration {
  /** Last request. Its identity tells it from earlier requests on the same connection. */
  _asked?: { _link: Link } | undefined;
  _hasPresence?: boolean | undefined;
  /** Returns the token of this item; after a refusal another one. */
  _authorize?: ((isRefused: boolean) => Promise<string | undefined>) | undefined;
  /** Whether a gateway has ever accepted the item. */
  _isConfirmed?: boolean;
  /** Whether the item was out of effect since its last confirmation. */
  _hasGap?: boolean;
}

/** Renewal of the token of the connection, if the application can provide a new token. */
export type Renewal = (() => Promise<void>) | undefined;

/** Changing set of names that the gateway is told of, across connections. */
export interface Registrations<Item> {
  _items: Map<string, Item>;
  /** Names that the gateway may have. */
  _held: Set<string>;
  /** Changes the connection. */
  _use(link?: Link): void;
  /** Requests all changes together, after the current task. */
  _update(): void;
  /** Requests these items again, so that the gateway refuses those that it has dropped. */
  _recheck(doubted: Iterable<Item>): void;
  /** Whether the gateway may still have a name that is no longer wanted. */
  _isLeaving(name: string): boolean;
}

/** `settled` is called when the gateway has accepted or refused an item. */
export function createRegistrations<Item extends Registration>(
  timeoutMs: number,
  verb: 'subscribe' | 'follow',
  field: 'topics' | 'users',
  renew: Renewal,
  settled: (item: Item, error?: SwitchboardError) => void,
  streams?: StoredStreams,
): Registrations<Item> {
  type Batch = [string, Item][];
  type RequestId = NonNullable<Registration['_asked']>;

  const items = new Map<string, Item>();
  const held = new Set<string>();
  let current: Link | undefined;
  let isDue = false;

  const isLeaving = (name: string): boolean => held.has(name) && !items.has(name);

  /** Returns the items that still wait for this request. The next connection asks again. */
  const pending = (asked: RequestId, batch: Batch): Batch =>
    batch.filter(([name, item]) => asked._link === current && items.get(name) === item && item._asked === asked);

  const update = (): void => {
    if (isDue) return;
    isDue = true;
    soon(() => {
      isDue = false;
      if (current) send(current);
    });
  };

  const send = (link: Link): void => {
    const leaving = [...held].filter(isLeaving);
    if (leaving.length) {
      link._request({ type: `un${verb}`, [field]: leaving }, timeoutMs).then(() => {
        for (const name of leaving) {
          if (isLeaving(name)) held.delete(name);
        }
      }, nothing);
    }

    const asked = { _link: link };
    // An item with a token has a request of its own, and a request has one `last`.
    const batches = new Map<unknown, Batch>();
    for (const [name, item] of items) {
      if (item._asked?._link === link) continue;

      const kind = item._authorize ? item : [item._hasPresence, streams?._last(name)].join();
      item._asked = asked;
      held.add(name);
      batches.set(kind, [...(batches.get(kind) ?? []), [name, item]]);
    }

    for (const batch of batches.values()) void add(asked, batch);
  };

  /** Sends one request, and returns its error. With `isRefused`, a new token comes first. */
  const request = async (asked: RequestId, batch: Batch, isRefused: boolean): Promise<SwitchboardError | undefined> => {
    const { _authorize: authorize, _hasPresence: presence } = batch[0]?.[1] ?? ({} as Registration);
    try {
      if (isRefused && !authorize) await renew?.();
      const token = authorize && (await authorize(isRefused));

      const names = pending(asked, batch).map(([name]) => name);
      const start = streams?._ask(names, items);
      const frame = { type: verb, [field]: names, presence, token, ...start?._fields };
      if (names.length) await asked._link._request(frame, timeoutMs, start?._confirmed);
      return undefined;
    } catch (thrown) {
      return toError(thrown, 'error');
    }
  };

  const add = async (asked: RequestId, batch: Batch, isRenewed = false): Promise<void> => {
    const hasToken = batch[0]?.[1]._authorize;
    let error = await request(asked, batch, false);

    const isRefused = error?.code === 'forbidden' || error?.code === 'unauthorized';
    if (isRefused && !isRenewed && (hasToken ?? renew) && pending(asked, batch).length) {
      for (const [, item] of batch) item._hasGap = true;
      const since = Date.now();
      const second = await request(asked, batch, true);
      // The new token may have ended while the machine slept.
      if (second && Date.now() - since > timeoutMs && !second.temporary) return add(asked, batch);
      // After a final failure, the first refusal names the cause.
      if (!second || second.temporary) error = second;
    }

    if (error && !error.temporary && batch.length > 1) {
      // A gateway accepts all names of a request or none. Halves find the wrong ones.
      await add(asked, batch.splice(batch.length >> 1), isRenewed || isRefused);
      await add(asked, batch, isRenewed || isRefused);
      return;
    }

    for (const entry of batch) {
      if (pending(asked, [entry]).length) settle(entry, error);
    }
  };

  const settle = ([name, item]: [string, Item], error?: SwitchboardError): void => {
    if (error?.temporary) {
      item._asked = undefined;
      after(randomBelow(RETRY_MS), update);
    } else if (error) {
      items.delete(name);
      // Taking back a refused request would end a subscription that a service has made.
      if (!item._isConfirmed) held.delete(name);
    }
    settled(item, error);
  };

  return {
    _items: items,
    _held: held,
    _use(link) {
      current = link;
      update();
    },
    _update: update,
    _recheck(doubted) {
      for (const item of doubted) item._asked = undefined;
      after(RECHECK_MS, update);
    },
    _isLeaving: isLeaving,
  };
}
