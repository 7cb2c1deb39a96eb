/** All cases by name, in three groups. Each group is a test of its own. */
import * as arrivals from './arrivals.js';
import * as balancers from './balancers.js';
import * as calls from './calls.js';
import * as carriers from './carriers.js';
import * as control from './control.js';
import * as delivery from './delivery.js';
import * as keys from './keys.js';
import * as lateness from './lateness.js';
import * as ledger from './ledger.js';
import * as losses from './losses.js';
import * as members from './members.js';
import * as mistakes from './mistakes.js';
import * as monitoring from './monitoring.js';
import * as operators from './operators.js';
import * as outages from './outages.js';
import * as payloads from './payloads.js';
import * as responses from './responses.js';
import * as rooms from './rooms.js';
import * as workers from './workers.js';

/** @import { Case } from '../harness/trial.js' */

/**
 * Cases that stop no member of the cluster, and wait for no lease.
 * @type {Map<string, Case>}
 */
export const STEADY = new Map([
  ['workers', delivery.severalWorkers],
  ['welcome', delivery.pushAfterWelcome],
  ['session', delivery.pushToSession],
  ['payloads', delivery.payloads],
  ['filters', delivery.filters],
  ['repeats', delivery.repeatedPushes],
  ['order', delivery.order],
  ['stalled-client', ledger.stalledClient],
  ['slow-client', monitoring.slowClient],
  ['trace', monitoring.traceContext],
  ['join', rooms.pushAfterJoin],
  ['leave', rooms.leave],
  ['queries', rooms.queries],
  ['subscribe', rooms.subscribeByService],
  ['topic-lists', rooms.listsOfTopics],
  ['late-broadcast', lateness.lateBroadcast],
  ['late-push', lateness.latePush],
  ['published', rooms.publishedByClient],
  ['churn', rooms.churn],
  ['newest-wins', control.newestWins],
  ['oldest-wins', control.oldestWins],
  ['kick', control.kick],
  ['ban', control.ban],
  ['logout', control.logout],
  ['drain', control.drain],
  ['reasons', operators.reasons],
  ['description', operators.description],
  ['calls', calls.overlappingCalls],
  ['call-ends', calls.endsOfCalls],
  ['server-calls', calls.callsOfServers],
  ['limits', mistakes.limits],
  ['pattern', mistakes.pattern],
  ['awkward-payloads', payloads.awkwardPayloads],
  ['large-response', responses.largeResponse],
  ['wrong-key', keys.wrongKey],
  ['apps', control.apps],
  ['members', members.firstAndLast],
  ['member-rules', members.lateAndRemovedRule],
  ['member-reload', members.reload],
  ['member-refused', members.refusedRegistration],
  ['member-names', members.hostileNames],
  ['member-limit', members.limit],
  ['room-joins', arrivals.simultaneousJoins],
  ['room-life', arrivals.lifeOfRoom],
  ['drained-carriers', operators.drainedCarriers],
]);

/**
 * Cases that stop two of three directory nodes.
 * @type {Map<string, Case>}
 */
export const MINORITY = new Map([
  ['lost-majority', carriers.lostMajority],
  ['paused-socket', outages.pausedSocket],
]);

/**
 * All other cases. Those that stop a server come last, so that a run starts few servers.
 * @type {Map<string, Case>}
 */
export const FAULTS = new Map([
  ['unreachable', mistakes.unreachableCluster],
  ['refused-key', keys.refusedKey],
  ['status', monitoring.status],
  ['abandoned-socket', outages.abandonedSocket],
  ['restarted-balancer', outages.restartedBalancer],
  ['expired-pushes', losses.expiredPushes],
  ['full-queue', losses.fullQueue],
  ['limited-pushes', losses.limitedPushes],
  ['empty-cluster', outages.emptyCluster],
  ['slow-carrier', carriers.slowCarrier],
  ['hanging-gateways', balancers.hangingGateways],
  ['rolling-restart', carriers.rollingRestart],
  ['killed-carrier', carriers.killedCarrier],
  ['frozen-carrier', carriers.frozenCarrier],
  ['paused-carrier', ledger.pausedCarrier],
  ['member-carrier', members.changeOfCarrier],
  ['room-carrier', arrivals.killedCarrier],
  ['member-sessions', members.endsOfSessions],
  ['frozen-worker', workers.frozenWorker],
  ['killed-worker', workers.killedWorker],
  ['shutdown', workers.shutdown],
]);

export const CASES = new Map([...STEADY, ...MINORITY, ...FAULTS]);
