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
 * @property {string} [topic]
 * @property {Record<string, unknown>} [meta]
 * @property {number} [metaVersion]
 */

/**
 * Gap: changes up to `oldestRevision` are no longer retained, so read the current state.
 * @typedef {object} Compacted
 * @property {'compacted'} type
 * @property {number} oldestRevision
 */

export {};
