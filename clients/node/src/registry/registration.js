/** Registration of one socket: its fields, and their checks. */

/**
 * @import { Client } from './deliveries.js'
 * @import { RoomSource, TopicMember } from './members.js'
 * @import { RoomWatch } from './rooms.js'
 * @import { Membership } from './topics.js'
 */

/** Maximum sizes in bytes: of a user, device or address, and of metadata. */
const BYTES_MAX = { name: 255, meta: 4096 };

/**
 * @typedef {object} RegisterOptions
 * @property {string} [device]
 * @property {string} [remote] address of the client
 * @property {Record<string, unknown>} [meta] metadata that lookups show
 * @property {'multi' | 'newest_wins' | 'oldest_wins'} [policy] default `multi`
 * @property {'user' | 'device'} [per] scope of the policy; default `user`
 * @property {number} [max] connections in the cluster, with `multi`; default 16
 */

/**
 * Connection that has the place of a refused socket.
 * @typedef {object} Owner
 * @property {string} connection
 * @property {string} gateway
 * @property {string} [url] `url` of its server, if that has one
 * @property {string | null} device
 * @property {number} granted
 * @property {boolean} live false if its session has ended, or if it waits for the place itself
 */

/**
 * Registered socket.
 * @typedef {object} Registration
 * @property {number} serial
 * @property {string} [connection] ID in the directory, while the current session has granted it
 * @property {number} [since] revision of the latest grant; higher for each new owner of a user
 * @property {Owner} [owner] after a refusal with `conflict`: the connection that has the place
 */

/**
 * Subscriber without a user, which the directory does not know. A `guest` stands for a socket. A
 * `holder` keeps a topic for the process itself: it is not counted, and gets only `missed`.
 * @typedef {'guest' | 'holder'} Anonymous
 */

/** State of a socket. The application sees it as a `Registration`. */
export class Entry {
  /** @type {string | undefined} */
  connection;
  /** @type {number | undefined} */
  since;
  /** @type {Owner | undefined} */
  owner;
  arrivedAt = performance.now();
  granted = false;
  /** Whether the application may have confirmed the connection to its client. */
  served = false;
  /** @type {Map<string, Membership> | undefined} */
  topics;
  /** Members that have this socket, by topic. @type {Map<string, TopicMember> | undefined} */
  members;
  /** Watches on the members of its topics. @type {Map<string, RoomWatch> | undefined} */
  watches;
  /** @type {RoomSource | undefined} */
  roomSource;
  /** Topics of those rooms that a member rule covers. @type {Set<string> | undefined} */
  rooms;
  /** @type {Anonymous | undefined} */
  anonymous;
  /** Start times of the unfinished writes, the oldest first. @type {number[] | undefined} */
  writeStarts;
  /** End of the latest of such writes. @type {number | undefined} */
  writtenAt;
  /** Size of the unfinished writes. */
  backlogBytes = 0;

  /**
   * Throws a `TypeError` for an invalid user or option.
   * @param {number} serial
   * @param {string} user
   * @param {Client} client
   * @param {RegisterOptions} options
   */
  constructor(serial, user, client, options) {
    this.serial = serial;
    this.fields = checked(user, options);
    this.client = client;
  }

  /**
   * @param {number} serial
   * @param {Anonymous} anonymous
   * @param {Client} client
   */
  static anonymous(serial, anonymous, client) {
    return Object.assign(new Entry(serial, anonymous, client, {}), { anonymous, granted: true, served: true });
  }
}

/**
 * Fields of a registration. The cluster refuses a whole request for one malformed operation, which
 * would hold up all other users.
 * @param {string} user
 * @param {RegisterOptions} options
 */
function checked(user, { device, remote, meta, policy, per, max }) {
  const isName = (/** @type {unknown} */ name) => typeof name === 'string' && Buffer.byteLength(name) <= BYTES_MAX.name;
  const metaText = JSON.stringify(meta ?? {});
  const validity = {
    user: isName(user) && user !== '',
    device: isName(device ?? ''),
    remote: isName(remote ?? ''),
    meta: metaText.startsWith('{') && Buffer.byteLength(metaText) <= BYTES_MAX.meta,
    policy: [undefined, 'multi', 'newest_wins', 'oldest_wins'].includes(policy),
    per: [undefined, 'user', 'device'].includes(per),
    max: max === undefined || (Number.isInteger(max) && max > 0 && max < 2 ** 32),
  };

  for (const [name, isValid] of Object.entries(validity)) {
    if (!isValid) throw new TypeError(`${name}: invalid or too long`);
  }

  const names = { user: wellFormed(user), device: wellFormed(device), remote: wellFormed(remote) };
  return { ...names, meta: meta ? JSON.parse(metaText) : undefined, policy, per, max };
}

/**
 * Replaces lone surrogates, like the `toWellFormed` that Node 18 lacks.
 * @template {string | undefined} T
 * @param {T} text
 */
function wellFormed(text) {
  return /** @type {T} */ (text?.replace(/\p{Cs}/gu, '\ufffd'));
}
