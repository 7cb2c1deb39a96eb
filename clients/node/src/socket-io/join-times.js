/** Times at which a socket has connected and joined its rooms, for the emits that come late. */

/** @import { Room } from './messages.js' */

/** Time after the connection in which a join counts as a part of it, and so needs no memory. */
const OPENING_MS = 50;

export class JoinTimes {
  #connectedAt = -Infinity;
  /** @type {Map<Room, number> | undefined} */
  #joinedAt;

  connect() {
    this.#connectedAt = performance.now();
  }

  /**
   * @param {Room} room
   * @param {number} time
   */
  join(room, time) {
    if (time - this.#connectedAt <= OPENING_MS) return;
    this.#joinedAt ??= new Map();
    this.#joinedAt.set(room, time);
  }

  /** @param {Room} room */
  leave(room) {
    this.#joinedAt?.delete(room);
  }

  leaveAll() {
    this.#joinedAt = undefined;
  }

  /**
   * Whether the socket has entered each of these rooms after a time.
   * @param {Room[]} rooms none: the namespace
   * @param {number} cutoff
   */
  isAfter(rooms, cutoff) {
    if (this.#connectedAt > cutoff) return true;
    return rooms.length > 0 && rooms.every((room) => (this.#joinedAt?.get(room) ?? -Infinity) > cutoff);
  }
}
