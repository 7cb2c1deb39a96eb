/** Subscribers of a topic, by connection and by user. */

import type { PresenceEntry, PresenceFrame } from './protocol.js';
import { after } from './timers.js';
import type { Member, MembersEvent, PresenceEvent } from './types.js';

export interface Presence {
  _connections: Map<string, Member>;
  _members: Map<string, Member>;
  /** Number of connections, once the gateway has named it. */
  _count?: number;
  _apply(frame: PresenceFrame): void;
  /** Ends the timers. */
  _stop(): void;
}

export interface PresenceOwner {
  _emit(event: 'presence', value: PresenceEvent): unknown;
  _emit(event: 'members', value: MembersEvent): unknown;
}

const differ = (one: unknown, other: unknown): boolean => JSON.stringify(one) !== JSON.stringify(other);

/** Returns an entry without `replaces`, which describes a change and not the subscriber. */
function toMember(entry: PresenceEntry): Member {
  const member = { ...entry };
  delete member.replaces;
  return member;
}

/** Marks the leaves whose subscriber continues with one of the joins. */
function markReplaced(joins: PresenceEvent['joins'], leaves: PresenceEvent['leaves']): void {
  for (const [id, { replaces = '' }] of Object.entries(joins)) {
    const former = leaves[replaces];
    if (former) leaves[replaces] = { ...former, replacedBy: id };
  }
}

/** A user stays a member for `graceMs` after the last connection, which hides a slow reload. */
export function createPresence(graceMs: number, owner: PresenceOwner): Presence {
  const connections = new Map<string, Member>();
  const members = new Map<string, Member>();
  /** Members without a connection, and the ends of their timers. */
  const absent = new Map<string, () => void>();

  const stop = (): void => {
    for (const stopTimer of absent.values()) stopTimer();
    absent.clear();
  };

  const leaveLater = (member: Member): void => {
    const leave = (): void => {
      absent.delete(member.user);
      members.delete(member.user);
      owner._emit('members', { joins: [], leaves: [member], updates: [] });
    };
    absent.set(member.user, after(graceMs, leave));
  };

  /** Derives the members from the connections. Returns the change, if there is one. */
  const updateMembers = (): MembersEvent | undefined => {
    const present = new Map([...connections.values()].map((member) => [member.user, member]));
    const joins = [...present.values()].filter(({ user }) => !members.has(user));
    const updates = [...present.values()].filter((member) => {
      const known = members.get(member.user) ?? member;
      return known !== member && differ(known, member);
    });

    for (const [user, member] of present) {
      members.set(user, member);
      absent.get(user)?.();
      absent.delete(user);
    }
    for (const [user, member] of members) {
      if (!present.has(user) && !absent.has(user)) leaveLater(member);
    }

    return joins.length || updates.length ? { joins, leaves: [], updates } : undefined;
  };

  /** Forgets all subscribers, because the gateway only counts them. They have not left. */
  const clear = (): MembersEvent | undefined => {
    const { size } = members;
    stop();
    connections.clear();
    members.clear();
    return size ? { joins: [], leaves: [], updates: [] } : undefined;
  };

  const presence: Presence = {
    _connections: connections,
    _members: members,
    _apply({ state, joins = {}, leaves = {}, count }) {
      if (state) {
        joins = Object.fromEntries(Object.entries(state).filter(([id, entry]) => differ(connections.get(id), toMember(entry))));
        leaves = Object.fromEntries([...connections].filter(([id]) => !state[id]));
      }
      markReplaced(joins, leaves);

      // A changed connection moves to the end, because a member shows the user's last connection.
      for (const id in { ...leaves, ...joins }) connections.delete(id);
      for (const [id, entry] of Object.entries(joins)) connections.set(id, toMember(entry));
      const change = count ? clear() : updateMembers();
      presence._count = count ?? connections.size;

      owner._emit('presence', { joins, leaves, count: presence._count });
      if (change) owner._emit('members', change);
    },
    _stop: stop,
  };
  return presence;
}
