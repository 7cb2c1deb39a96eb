/** python-socketio and Flask-SocketIO on our managers and on those for Redis. */
import { python } from '../engine/commands.js';
import { memberRules } from './member-rules.js';
import { members, membersOfAbsent } from './members.js';
import { connect } from './peer.js';
import { random } from './random.js';
import { calls, job, order, payloads, races, remoteChanges, roomNames, rooms, sidRooms } from './scripts.js';

/** Kinds of the three servers. The faults block the second one, which threads would not notice. */
const [MODES, OTHER_MODES] = ['threading,asyncio,gevent', 'asyncio,gevent,threading'];

/** @type {import('../engine/framework.js').Framework} */
export default {
  command: python(new URL('server.py', import.meta.url)),
  reference: { MODES },
  variants: {
    mixed: { MODES, TARGETED: 't:*', USERS: 'yes' },
    plain: { MODES, TARGETED: '', USERS: '' },
    targeted: { MODES: OTHER_MODES, TARGETED: '*', USERS: 'yes' },
  },
  scripts: {
    rooms,
    'room-names': roomNames,
    'sid-rooms': sidRooms,
    payloads,
    order,
    calls,
    'remote-changes': remoteChanges,
    races,
    job,
  },
  random,
  checks: { members, 'member-rules': memberRules },
  connect,
  faultRooms: ['t:room', 'room'],
  faultVariants: ['mixed', 'targeted'],
  faults: { 'members-of-absent': membersOfAbsent },
};
