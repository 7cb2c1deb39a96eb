/** All cases by name. Those that stop a server come last, so that a run starts few servers. */
import * as calls from './calls.js';
import * as carriers from './carriers.js';
import * as control from './control.js';
import * as delivery from './delivery.js';
import * as mistakes from './mistakes.js';
import * as outages from './outages.js';
import * as payloads from './payloads.js';
import * as rooms from './rooms.js';
import * as workers from './workers.js';

/** @type {Map<string, import('../harness/trial.js').Case>} */
export const CASES = new Map([
  ['workers', delivery.severalWorkers],
  ['welcome', delivery.pushAfterWelcome],
  ['session', delivery.pushToSession],
  ['payloads', delivery.payloads],
  ['filters', delivery.filters],
  ['repeats', delivery.repeatedPushes],
  ['order', delivery.order],
  ['join', rooms.pushAfterJoin],
  ['leave', rooms.leave],
  ['queries', rooms.queries],
  ['subscribe', rooms.subscribeByService],
  ['topic-lists', rooms.listsOfTopics],
  ['published', rooms.publishedByClient],
  ['churn', rooms.churn],
  ['newest-wins', control.newestWins],
  ['oldest-wins', control.oldestWins],
  ['kick', control.kick],
  ['ban', control.ban],
  ['drain', control.drain],
  ['calls', calls.overlappingCalls],
  ['call-ends', calls.endsOfCalls],
  ['server-calls', calls.callsOfServers],
  ['limits', mistakes.limits],
  ['awkward-payloads', payloads.awkwardPayloads],
  ['wrong-key', mistakes.wrongKey],
  ['unreachable', mistakes.unreachableCluster],
  ['apps', control.apps],
  ['abandoned-socket', outages.abandonedSocket],
  ['empty-cluster', outages.emptyCluster],
  ['slow-carrier', carriers.slowCarrier],
  ['rolling-restart', carriers.rollingRestart],
  ['killed-carrier', carriers.killedCarrier],
  ['frozen-carrier', carriers.frozenCarrier],
  ['lost-majority', carriers.lostMajority],
  ['paused-socket', outages.pausedSocket],
  ['frozen-worker', workers.frozenWorker],
  ['killed-worker', workers.killedWorker],
  ['shutdown', workers.shutdown],
]);
