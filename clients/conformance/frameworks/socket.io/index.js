/** Socket.IO 4 on our adapter and on `@socket.io/redis-adapter`. */
import { node } from '../engine/commands.js';
import * as broadcasts from './broadcasts.js';
import * as deployments from './deployments.js';
import * as directory from './directory.js';
import * as faults from './faults.js';
import * as joins from './joins.js';
import { connect } from './peer.js';
import * as questions from './questions.js';
import { random } from './random.js';

/** @type {import('../engine/framework.js').Framework} */
export default {
  command: node(new URL('server.js', import.meta.url)),
  variants: {
    // The patterns after the first are for the odd names in `room-names`.
    mixed: { TARGETED: 't:*,7,0,-*,$*,/*,#,__proto__' },
    untargeted: { TARGETED: '' },
    targeted: { TARGETED: '*' },
  },
  quickVariants: ['mixed'],
  scripts: {
    barrier: broadcasts.barrier,
    rooms: broadcasts.rooms,
    'room-names': broadcasts.roomNames,
    namespaces: broadcasts.namespaces,
    payloads: broadcasts.payloads,
    order: broadcasts.order,
    flags: broadcasts.flags,
    emitter: broadcasts.emitter,
    acknowledgements: questions.acknowledgements,
    'fetch-sockets': questions.fetchSockets,
    'remote-sockets': questions.remoteSockets,
    'server-side-emit': questions.serverSideEmit,
    'sockets-join': joins.socketsJoin,
    'disconnect-sockets': joins.disconnectSockets,
    'join-and-cue': joins.joinAndCue,
    'join-and-reply': joins.joinAndReply,
    'join-at-connection': joins.joinAtConnection,
    'remote-join-and-emit': joins.remoteJoinAndEmit,
    'join-together': joins.joinTogether,
    'leave-all': joins.leaveAll,
    'odd-numbers': broadcasts.oddNumbers,
    'odd-rooms': broadcasts.oddRooms,
  },
  random,
  checks: {
    users: directory.users,
    refusals: directory.refusals,
    targeting: directory.targeting,
    members: directory.members,
  },
  connect,
  faultRooms: ['t:room', 'room'],
  faults: {
    'fetch-from-killed': faults.fetchFromKilled,
    'fetch-from-frozen': faults.fetchFromFrozen,
    'frozen-owner': faults.frozenOwner,
    churn: faults.churn,
    burst: faults.burst,
    'change-of-adapter': deployments.changeOfAdapter,
    'change-of-patterns': deployments.changeOfPatterns,
  },
};
