/** Django Channels 4 on our layer and on the `RedisChannelLayer` of channels_redis. */
import { python } from '../engine/commands.js';
import { connect } from './client.js';
import { evictions, memberRules, users } from './directory.js';
import { random } from './random.js';
import * as scripts from './scripts.js';

/** Otherwise each process would compile Django. */
const CACHED = { PYTHONDONTWRITEBYTECODE: '' };

/** @type {import('../engine/framework.js').Framework} */
export default {
  command: python(new URL('server.py', import.meta.url)),
  variants: { uvicorn: { ...CACHED, SERVER: 'uvicorn' }, daphne: { ...CACHED, SERVER: 'daphne' } },
  reference: CACHED,
  scripts: {
    groups: scripts.groups,
    'foreign-channels': scripts.foreignChannels,
    payloads: scripts.payloads,
    refusals: scripts.refusals,
    order: scripts.order,
    capacity: scripts.capacity,
    worker: scripts.worker,
    'late-worker': scripts.lateWorker,
    emitter: scripts.emitter,
  },
  random,
  checks: { users, evictions, 'member-rules': memberRules },
  connect,
  faultRooms: ['group'],
};
