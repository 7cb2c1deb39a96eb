/** Deliveries without a `kind`: those at a `deliverUrl`, and those of a carrier of 0.4.0. */

/** Prefix of the ID of a push that its sender may repeat. */
const KEYED_PREFIX = 'm-k-';

/**
 * Converts such a delivery to the form with a `kind`.
 * @param {any} body
 */
export function withKind(body) {
  if (body.call) return { ...body.call, kind: 'call' };
  if (body.type === 'release') return { ...body, kind: 'release' };
  if (body.missed) return { ...body.missed, kind: 'missed' };
  return { ...body, kind: kindOfPush(body), keyed: body.id?.startsWith(KEYED_PREFIX) };
}

/** @param {any} push */
function kindOfPush(push) {
  if (push.topics) return 'topics';
  if (push.topic !== undefined) return 'topic';
  if (push.all) return 'all';
  return push.session && !push.connections?.length ? 'session' : 'connections';
}
