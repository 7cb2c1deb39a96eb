/** Position of one user in the pushes, across connections and loads of a page. */

import type { PushSequence } from './acks.js';
import { IDS_MAX } from './limits.js';
import type { Link } from './link.js';
import type { PushFrame, WelcomeFrame } from './protocol.js';
import type { ResumeState, SavedTopic, Store } from './storage.js';
import type { Continuity } from './types.js';

/** Relation of a new connection to the earlier ones. */
export interface Arrival extends Continuity {
  /** Whether the earlier connections were those of another user. */
  _isOtherUser: boolean;
  /** Subscriptions of the page before the reload; `null` if they are unknown. */
  _restored: SavedTopic[] | null | undefined;
}

export interface Session {
  /** Returns the field `resume` for a connection of this subject. */
  _position(subject: unknown, topics: string[]): { token: string; seq: number } | undefined;
  /** Returns the state of the page before the reload, if the last `_position` has used it. */
  _inherited(): ResumeState | undefined;
  _welcomed(link: Link, frame: WelcomeFrame): Arrival;
  /**
   * Returns whether a push is new. Two connections may deliver the same push with the same number,
   * or after a failed resume with another number and the same ID. The position of a stored push
   * decides about it instead, because the application may ask for that push again.
   */
  _isNew(link: Link, frame: PushFrame): boolean;
  /** Saves the position for the next page. */
  _save(topics: SavedTopic[], positions: ResumeState['positions'], confirmed: string | undefined): void;
}

/** Last connection. */
interface Position {
  _user: string;
  _subject: unknown;
  _token: string | null | undefined;
  _pushes: PushSequence;
}

/** Adds an ID to a set of limited size. Returns whether it is new. */
function addNew(ids: Set<string>, id: string): boolean {
  if (ids.has(id)) return false;
  ids.add(id);

  const [oldest = ''] = ids;
  if (ids.size > IDS_MAX) ids.delete(oldest);
  return true;
}

/** Starts a session. With `mayRestore`, it continues that of the page before the reload. */
export function createSession(store: Store | undefined, mayRestore?: boolean): Session {
  let last: Position | undefined;
  /** State of the page before the reload, until the first `welcome`. */
  let saved: ResumeState | undefined;
  /** Subject of the current connection attempt. */
  let claimed: unknown;
  /** IDs of the last pushes. */
  let ids = new Set<string>();
  /** IDs of the last volatile pushes. They would displace the others, and are not saved. */
  const volatileIds = new Set<string>();

  const restoredTopics = ({ user, resumed }: WelcomeFrame): Arrival['_restored'] => {
    if (last || !mayRestore || !(saved ?? store?._isReload)) return undefined;
    return saved?.user === user && resumed ? saved.topics : null;
  };

  return {
    _position(subject, topics) {
      claimed = subject;
      if (last) return last._token && last._subject === subject ? { token: last._token, seq: last._pushes._seq } : undefined;

      if (mayRestore) saved ??= store?._take(subject, topics);
      return saved && saved.subject === subject ? { token: saved.token, seq: saved.seq } : undefined;
    },
    _inherited: () => (saved?.subject === claimed ? saved : undefined),
    _welcomed(link, frame) {
      const restored = restoredTopics(frame);
      const isOtherUser = !!last && last._user !== frame.user;
      const isWhole = frame.resumed && !frame.missed && !isOtherUser && restored !== null;
      // A new page has none of the state that earlier pushes have built, so it does not "resume".
      const continuity = { resumed: isWhole && !!last, missed: !isWhole && (!!last || restored !== undefined) };

      if (isOtherUser) ids.clear();
      if (restored && saved) ids = new Set(saved.ids);
      if (frame.resumed && last) link._pushes = last._pushes;
      else if (frame.resumed && saved) link._pushes._seq = saved.seq;
      link._pushes._link = link;

      last = { _user: frame.user, _subject: claimed, _token: frame.resume, _pushes: link._pushes };
      saved = undefined;
      // A page that returns from the back/forward cache has left a state.
      store?._put();
      return { ...continuity, _isOtherUser: isOtherUser, _restored: restored };
    },
    _isNew({ _pushes: pushes }, { seq, id, position, volatile }) {
      if (volatile) return addNew(volatileIds, id);

      const isNext = seq > pushes._seq;
      if (isNext) pushes._seq = seq;
      return !!position || (isNext && addNew(ids, id));
    },
    _save(topics, positions, confirmed) {
      if (last?._token) {
        const { _user: user, _subject: subject, _token: token, _pushes: pushes } = last;
        store?._put({ user, subject, token, seq: pushes._seq, ids: [...ids], topics, positions, confirmed });
      } else {
        store?._put(saved);
      }
    },
  };
}
