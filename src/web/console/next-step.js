/**
 * Next step for an operator whose user gets no pushes. `switchboard whereis` has the same
 * sentences, in src/program/cli/whereis/next_step.rs.
 *
 * @import { Diagnosis, GatewayOnPath } from './diagnosis.js'
 */
import { isLockout } from './diagnosis.js';

const BANNED = 'The user is banned, so every new connection is refused. `switchboard bans remove` lifts the ban.';

const LOGGED_OUT = 'The user was logged out, so gateways refuse the earlier tokens. The client needs a new token.';

const NO_CONNECTION =
  'No recent connection is known. Check the spelling of the user and the app, and that the client connects and is ' +
  'registered under this name.';

const LOCKED_OUT = "Some servers can't join the cluster, and their clients count as offline.";

const REACHABLE =
  'No fault is known. Check that the sender names this user or one of these topics, in the same app, and read the ' +
  'answer to its push.';

const WITHOUT_TOPICS =
  'No fault is known, but the user has no topic and gets no push to one. Check that the client subscribes, and read ' +
  'the answer to the push.';

const TEST_PUSH = '`switchboard push user` shows the result of a push for each connection.';

const SERVER_FAULTS = {
  stalled: 'does not read its pushes. Look for a blocked event loop, a pause or a lack of CPU time in that process.',
  silent: 'does not renew its lease. Check whether the process is frozen or cut off from its carrier.',
  detached: 'has no stream. Check that the process runs, and reaches a gateway that is not drained.',
  unknown: `has an unknown state, because its carrier does not report. ${TEST_PUSH}`,
};

/**
 * Chooses the step from the most specific known cause.
 *
 * @param {import('./bodies.js').User} user
 * @param {Diagnosis} diagnosis
 */
export function nextStep({ online }, diagnosis) {
  if (diagnosis.history?.ban) {
    return BANNED;
  }
  return online ? ofOnline(diagnosis) : ofOffline(diagnosis);
}

/**
 * Step for the first fault on the way of a push. A server looks silent if its carrier is, so the
 * carrier comes first.
 *
 * @param {Diagnosis} diagnosis
 */
export function faultOnPath({ gateways, servers }) {
  return [...gateways.map(ofGateway), ...servers.map(ofServer)].find((step) => step !== null);
}

/** @param {Diagnosis} diagnosis */
function ofOnline(diagnosis) {
  const fault = faultOnPath(diagnosis);
  if (fault !== undefined) {
    return fault;
  }
  if (diagnosis.unknown.length > 0) {
    return `The user is registered, but not all facts could be read. ${TEST_PUSH}`;
  }

  const topics = diagnosis.topics?.topics ?? [];
  const starred = topics.find(({ topic }) => topic.includes('*'));
  if (starred) {
    return (
      `The topic ${starred.topic} is no pattern: it gets only pushes to exactly this name. ` +
      'Subscribe to each topic by its name.'
    );
  }
  return topics.length === 0 ? WITHOUT_TOPICS : REACHABLE;
}

/** @param {GatewayOnPath} gateway */
function ofGateway({ name, state }) {
  if (state === 'unknown') {
    return `The leader has not confirmed the lease of the gateway ${name}. See \`switchboard status\`.`;
  }
  if (state === 'silent' || state === 'gone') {
    return (
      `The gateway ${name} does not renew its lease, so pushes through it may fail. ` +
      'Check its process and its network path to the directory nodes.'
    );
  }
  return null;
}

/** @param {import('./bodies.js').Server} server */
function ofServer({ name, state }) {
  return state === 'serving' ? null : `The server ${name} ${SERVER_FAULTS[state]}`;
}

/** @param {Diagnosis} diagnosis */
function ofOffline(diagnosis) {
  // The client may have connected to such a server since its last end.
  const lockout = diagnosis.findings.find(isLockout);
  const isExplained = diagnosis.history?.last_end?.cause === 'key_revoked';
  const steps = [ofRecord(diagnosis), lockout && !isExplained && `${LOCKED_OUT} ${lockout.remedy}`];
  return steps.filter(Boolean).join(' ') || NO_CONNECTION;
}

/** @param {Diagnosis} diagnosis */
function ofRecord({ history, endedServer }) {
  const { last_end: end, logout } = history ?? {};
  // Both times have the same form, in UTC.
  if (logout && (!end || logout.issued_before > end.at)) {
    return LOGGED_OUT;
  }

  // The carrier knows more about the end of a whole session, such as a proxy on its path.
  return endedServer && endedServer.cause === end?.cause ? endedServer.advice : end?.advice;
}
