/** Names that each argument of the library takes, for `checkNames`. */

/** @import { Names } from './spelling.js' */

const CALL = ['deadlineMs', 'signal'];
const FRESHNESS = ['consistency', 'minRevision', 'maxStaleMs'];
const TERMS = ['ack', 'timeoutMs', 'ttlMs', 'store', 'devices', 'except', 'ratePerS'];
const PUSH = ['data', 'event', ...TERMS];
const RANGE = ['since', 'last', 'limit'];
const CONNECTIONS = ['connections', 'connectionId'];
// A registry has no listener, so the server behind such a URL would wait in vain.
const DELIVERY = ['deliverUrl', 'deliverSecret', 'deliverBatches'];
const CLUSTER = ['apis', 'key', 'app', 'ca'];
// Without `application`, whose near misses, such as `applicationId`, are properties of the caller.
const PROCESS = [...CLUSTER, 'gateway', 'url', 'leaseMs', 'reattachMs', 'callsMax'];
const POLICY = ['policy', 'per', 'max'];
const CALLBACKS = ['onDrain', 'onError', 'onRecovery', 'onClusterLost', 'onClusterRegained'];

/** Options of a push that do nothing inside its message. */
const BESIDE_PUSH = ['idempotencyKey', 'deadlineMs', ...FRESHNESS];

/** Options of a push that a call to a client does not have. */
const NOT_FOR_CALLS = ['idempotencyKey', 'ttlMs', 'store', 'except', 'minRevision', ...CONNECTIONS];

/** @satisfies {Record<string, Names>} */
export const NAMES = {
  service: { known: [...CLUSTER, 'deadlineMs', 'attemptMs'] },
  read: { known: [...CALL, ...FRESHNESS] },
  toConnection: { known: PUSH },
  toSome: { known: PUSH, unsupported: CONNECTIONS },
  toEverybody: { known: PUSH, unsupported: [...CONNECTIONS, 'users', 'topics'] },
  item: { known: [...PUSH, 'user', 'connection', 'topic'] },
  message: { known: PUSH, unsupported: BESIDE_PUSH },
  pushOptions: { known: [...CALL, ...FRESHNESS, 'idempotencyKey'], unsupported: TERMS },
  ownPushOptions: { known: [...CALL, 'idempotencyKey'], unsupported: [...TERMS, ...FRESHNESS] },
  userCall: { known: [...CALL, 'devices', 'waitMs', 'timeoutMs'], unsupported: NOT_FOR_CALLS },
  connectionCall: { known: [...CALL, 'devices', 'timeoutMs'], unsupported: [...NOT_FOR_CALLS, 'waitMs'] },
  range: { known: [...CALL, ...RANGE] },
  deletion: { known: CALL, unsupported: [...RANGE, 'before', 'until', 'devices'] },
  subscription: { known: CALL, unsupported: ['devices', 'except', 'ttlMs', ...CONNECTIONS] },
  disconnect: { known: [...CALL, 'code', 'reason', 'devices', 'except', 'timeoutMs'], unsupported: CONNECTIONS },
  logout: { known: [...CALL, 'issuedBefore', 'until'], unsupported: ['devices', 'except', ...CONNECTIONS] },
  ban: { known: [...CALL, 'until', 'reason', 'timeoutMs'], unsupported: ['devices', 'except', 'topics'] },
  bans: { known: [...CALL, ...FRESHNESS, 'user'] },
  rule: { known: [...CALL, 'topics', 'users', 'count', 'ageMs', 'bytes'] },
  memberRule: { known: [...CALL, 'topics', 'graceMs'], unsupported: ['users'] },
  removal: { known: CALL },
  watch: { known: ['after', 'types', 'user', 'prefix', 'topic', 'offlineAfterMs', 'signal'] },
  signer: { known: ['secret', 'privateKey', 'keyId', 'app', 'audience', 'issuer'], unsupported: ['ttlMs'] },
  rights: { known: ['ttlMs', 'topics', 'subscribe', 'publish', 'follow', 'presence', 'device', 'meta', ...POLICY, 'handover'] },
  topicRights: { known: ['ttlMs', 'presence'] },
  verifier: { known: ['toleranceMs'] },
  registry: { known: [...PROCESS, ...CALLBACKS, 'onMessage'], unsupported: DELIVERY },
  adapter: {
    known: [...PROCESS, ...CALLBACKS, 'user', 'targeted', 'requestsTimeout', 'joinWaitMs', 'onMissed'],
    unsupported: [...DELIVERY, 'onMessage', 'parser'],
  },
  emitter: { known: [...CLUSTER, 'targeted', 'onError'], unsupported: ['parser'] },
  registration: { known: ['device', 'remote', 'meta', ...POLICY] },
};
