/**
 * First registrations with `newest_wins`, which the directory takes for the newest socket of a user.
 *
 * A client that gets no answer connects elsewhere, and may leave its first socket open. So a
 * registration that is late asks only for a free place. A request can't be recalled from a network
 * that holds it up, so a takeover leaves only after the cluster has answered since its arrival.
 */

/** @import { Entry } from './registration.js' */

/** Age of a socket up to which its registration may take the place of another connection. */
const TAKEOVER_MS = 2000;

/**
 * Whether the registration of a socket would displace other connections.
 * @param {Entry} entry
 */
export function isTakeover({ fields, since }) {
  return fields.policy === 'newest_wins' && since === undefined;
}

/** @param {Entry} entry */
export function isLate({ arrivedAt }) {
  return performance.now() - arrivedAt > TAKEOVER_MS;
}

/** Sockets of this process by user. Their order is certain, however late they are. */
export class SocketsByUser {
  /** @type {Map<string, Entry[]>} */
  #byUser = new Map();

  /** @param {Iterable<Entry>} entries */
  constructor(entries) {
    for (const entry of entries) {
      if (entry.anonymous) continue;
      const ofUser = this.#byUser.get(entry.fields.user) ?? [];
      ofUser.push(entry);
      this.#byUser.set(entry.fields.user, ofUser);
    }
  }

  /**
   * Earlier sockets whose place a socket takes.
   * @param {Entry} entry
   */
  olderThan({ serial, fields: { user, per, device = '' } }) {
    const older = this.#byUser.get(user)?.filter((other) => other.serial < serial) ?? [];
    return per === 'device' ? older.filter(({ fields }) => (fields.device ?? '') === device) : older;
  }
}
