/** Names that each argument of the library takes, for `checkNames`. */

/** @import { Names } from './spelling.js' */

const CALL = ['deadlineMs', 'signal'];
const FRESHNESS = ['consistency', 'minRevision', 'maxStaleMs'];
const MESSAGE = ['data', 'event', 'ack', 'timeoutMs', 'ttlMs', 'store', 'devices', 'except'];
const PUSH = [...MESSAGE, 'ratePerS'];
// A registry has no listener, so the server behind such a URL would wait in vain.
const DELIVERY = ['deliverUrl', 'deliverSecret', 'deliverBatches'];
const CLUSTER = ['apis', 'key', 'app', 'ca'];
// Without `application`, whose near misses, such as `applicationId`, are properties of the caller.
const PROCESS = [...CLUSTER, 'gateway', 'url', 'leaseMs', 'reattachMs', 'callsMax'];
const POLICY = ['policy', 'per', 'max'];
const CALLBACKS = ['onDrain', 'onError', 'onRecovery', 'onClusterLost', 'onClusterRegained'];

/**
 * Names of a call that changes or sends something.
 * @param {string[]} known
 */
function only(...known) {
  return { known, isStrict: true };
}

/** @satisfies {Record<string, Names>} */
export const NAMES = {
  push: only(...PUSH),
  pushToList: only(...MESSAGE),
  item: only(...PUSH, 'user', 'connection', 'topic'),
  pushOptions: only(...CALL, ...FRESHNESS, 'idempotencyKey'),
  ownPushOptions: only(...CALL, 'idempotencyKey'),
  userCall: only(...CALL, 'devices', 'waitMs', 'timeoutMs'),
  connectionCall: only(...CALL, 'devices', 'timeoutMs'),
  join: only('members'),
  change: only(...CALL),
  disconnect: only(...CALL, 'code', 'reason', 'devices', 'except', 'timeoutMs'),
  logout: only(...CALL, 'issuedBefore', 'until'),
  ban: only(...CALL, 'until', 'reason', 'timeoutMs'),
  rule: only(...CALL, 'topics', 'users', 'count', 'ageMs', 'bytes', 'unconfirmedAfterMs'),
  memberRule: only(...CALL, 'topics', 'graceMs'),
  rights: only('ttlMs', 'topics', 'subscribe', 'publish', 'follow', 'presence', 'device', 'meta', ...POLICY, 'handover'),
  topicRights: only('ttlMs', 'presence'),

  read: { known: [...CALL, ...FRESHNESS] },
  range: { known: [...CALL, 'since', 'before', 'last', 'limit'] },
  bans: { known: [...CALL, ...FRESHNESS, 'user'] },
  watch: { known: ['after', 'types', 'user', 'prefix', 'topic', 'offlineAfterMs', 'signal'] },

  service: { known: [...CLUSTER, 'deadlineMs', 'attemptMs'] },
  signer: { known: ['secret', 'privateKey', 'keyId', 'app', 'audience', 'issuer'], unsupported: ['ttlMs'] },
  verifier: { known: ['toleranceMs'] },
  registry: { known: [...PROCESS, ...CALLBACKS, 'onMessage'], unsupported: DELIVERY },
  adapter: {
    known: [...PROCESS, ...CALLBACKS, 'user', 'targeted', 'requestsTimeout', 'joinWaitMs', 'onMissed'],
    unsupported: [...DELIVERY, 'onMessage', 'parser'],
  },
  emitter: { known: [...CLUSTER, 'targeted', 'onError'], unsupported: ['parser'] },
  registration: { known: ['device', 'remote', 'meta', ...POLICY] },
};
