/** Events of watches and webhooks. */

/**
 * @typedef {'user.online' | 'user.offline' | 'connection.opened' | 'connection.closed'
 *   | 'meta.changed' | 'gateway.up' | 'gateway.down' | 'gateway.draining' | 'gateway.undrained'
 *   | 'topic.joined' | 'topic.left'} ChangeType
 */

/**
 * Change in the directory. Its type determines which of the optional fields it has.
 * @typedef {object} Change
 * @property {ChangeType} type
 * @property {number} revision
 * @property {number} n position in the revision
 * @property {string} at time in RFC 3339
 * @property {string} [user]
 * @property {string} [connection]
 * @property {string} [gateway]
 * @property {number} [epoch]
 * @property {number} [granted]
 * @property {string} [device]
 * @property {string} [reason]
 * @property {string} [cause] in the `gateway.down` of a server: `closed`, `crashed`, `cut_off` or
 *   `key_revoked`
 * @property {string} [topic]
 * @property {Record<string, unknown>} [meta]
 * @property {number} [metaVersion]
 */

/**
 * Change of the members of a topic under a member rule. Only a reader that names its type gets it.
 * @typedef {{ revision: number, n: number, at: string, topic: string }
 *   & ({ type: 'member.joined' | 'member.left', user: string }
 *   | { type: 'topic.occupied' | 'topic.vacated', user?: undefined })} MemberChange
 */

/** @typedef {MemberChange['type']} MemberChangeType */

/**
 * Messages of an inbox that no client has confirmed in time. Only a reader that names its type gets
 * it.
 * @typedef {object} InboxChange
 * @property {'inbox.unconfirmed'} type
 * @property {number} revision
 * @property {number} n position in the revision
 * @property {string} at time in RFC 3339
 * @property {string} user
 * @property {string} position of the newest overdue message
 * @property {number} count number of unconfirmed messages up to `position`
 */

/**
 * Gap: changes up to `oldestRevision` are no longer retained, so read the current state.
 * @typedef {object} Compacted
 * @property {'compacted'} type
 * @property {number} oldestRevision
 */

export {};
