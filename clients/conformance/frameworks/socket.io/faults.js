/** Faults that only Socket.IO has. */
import assert from 'node:assert/strict';
import { becomes, eventually, later, scaled } from '../../harness/time.js';
import { Stage } from './stage.js';

/**
 * @import { Fleet } from '../engine/fleet.js'
 * @import { Check } from '../engine/framework.js'
 */

/** Time for the end of a question, from when the absent server has left the directory. */
const PROMPT_MS = scaled(2000);

/** @type {Check} */
export function fetchFromKilled(fleet) {
  return askWithout(fleet, () => fleet.servers[1].process.kill());
}

/** @type {Check} */
export function fetchFromFrozen(fleet) {
  return askWithout(fleet, async () => {});
}

/**
 * Freezes `b`, so that it owes answers. The timeout of these questions is an hour.
 * @param {Fleet} fleet
 * @param {() => Promise<void>} worsen
 */
async function askWithout(fleet, worsen) {
  const stage = await Stage.open(fleet);
  const { process } = fleet.servers[1];
  const count = async () => (await fleet.service.connections(`${stage.userPrefix}b1`)).length;
  await becomes('the number of connections of b1', count, 1);
  await stage.join({ b1: ['t:x'], c1: ['t:x'] });
  await stage.at('c', ({ io }) => void io.once('poll', (answer) => (answer('c'), io.local.emit('polled'))));
  fleet.defer(() => process.kill());
  await process.freeze();
  /** @type {import('./stage.js').Action<[]>} */
  const list = async ({ io, names }) =>
    (await Promise.all([io.fetchSockets(), io.in('t:x').fetchSockets()])).map(names);
  const asked = later(Promise.all([stage.at('a', list), stage.at('a', ({ io }) => io.serverSideEmitWithAck('poll'))]));
  let hasEnded = false;
  later(asked.finally(() => (hasEnded = true)));
  await stage.client('c1').inbox.until('hears of the question', (messages) => messages.length > 0);
  await worsen();
  await becomes('the number of connections of b1', count, 0);
  const leftAt = performance.now();
  await eventually('the questions end', () => hasEnded, PROMPT_MS);
  fleet.notes.push(`answered ${Math.round(performance.now() - leftAt)} ms after the server was seen to have left`);
  const survivors = [['a1', 'a2', 'c1', 'c2'], ['c1']];
  assert.deepEqual(await asked, [survivors, ['c']]);
  assert.deepEqual(await stage.at('c', list), survivors);
}

/**
 * Emits of one tick, to changing targets, far beyond the queue of the registry.
 * @type {Check}
 */
export async function burst(fleet) {
  const [stage, count] = [await Stage.open(fleet), 50_000];
  await stage.join({ b1: ['x', 't:x'] });
  const { b1 = [], ...others } = await stage.step(
    'a',
    ({ io }, count) => {
      for (let number = 0; number < count; number++) io.to(number % 3 ? 't:x' : 'x').emit('numbered', number);
    },
    count,
  );
  assert.deepEqual(others, {});
  assert.equal(b1.length, count);
  assert(
    b1.every(([, number], index) => number === index),
    'the messages are out of order',
  );
}
