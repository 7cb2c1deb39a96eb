/** Lists of members across servers, which the managers for Redis lack. */
import assert from 'node:assert/strict';
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { PATIENCE_MS, eventually } from '../../harness/time.js';
import { Stage } from './stage.js';

/** @import { Check } from '../engine/framework.js' */

/**
 * Names of the clients in a room, as the server `a` lists them.
 * @param {Stage} stage
 * @param {unknown} room
 */
async function listed(stage, room) {
  const [members] = await stage.at('a', { method: 'members', room, timeout: PATIENCE_MS / 1000 });
  assert(Array.isArray(members), members);
  return members.map(([sid]) => [...stage.clients].find(([, client]) => client.sid === sid)?.[0]).sort();
}

/** @type {Check} */
export async function members(fleet) {
  const stage = await Stage.open(fleet);
  await stage.join({ a1: ['t:x'], b1: ['t:x', 'y'], b2: ['t:x'], c1: ['y'] });
  assert.deepEqual(await listed(stage, 't:x'), ['a1', 'b1', 'b2']);
  await stage.at('a', { method: 'enter_room', sid: stage.sid('c2'), room: 'y' });
  assert.deepEqual(await listed(stage, 'y'), ['b1', 'c1', 'c2']);
  assert.deepEqual(await listed(stage, ['t:x', 'y']), ['a1', 'b1', 'b2', 'c1', 'c2']);
  assert.deepEqual(await listed(stage, 't:empty'), []);
}

/**
 * The list waits for a blocked server until its lease ends, and for a killed one no longer.
 * @type {Check}
 */
export async function membersOfAbsent(fleet) {
  const stage = await Stage.open(fleet);
  await stage.join({ a1: ['t:x'], b1: ['t:x'], c1: ['t:x'] });
  const file = join(fleet.folder, fleet.name('block'));
  stage.client('b').socket.emit('block', file);
  await eventually('b blocks its loop', () => existsSync(file));
  const [early] = await stage.at('a', { method: 'members', room: 't:x', timeout: 0.2 });
  assert.match(early, /^TimeoutError/);
  assert.deepEqual(await listed(stage, 't:x'), ['a1', 'c1']);
  rmSync(file);
  await eventually('b is back', async () => (await listed(stage, 't:x')).length === 3);
  await fleet.servers[2].process.kill();
  assert.deepEqual(await listed(stage, 't:x'), ['a1', 'b1']);
}
