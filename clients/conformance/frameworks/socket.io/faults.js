/** Faults and loads that are particular to Socket.IO. */
import assert from 'node:assert/strict';
import { becomes, eventually, later, scaled } from '../../harness/time.js';
import { accepted, open } from './peer.js';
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

/**
 * A server that wakes after its lease neither writes to an exclusive user who has moved, nor
 * handles an event of that user.
 * @type {Check}
 */
export async function frozenOwner(fleet) {
  const stage = await Stage.open(fleet);
  const options = { auth: { user: { user: fleet.name('mover'), policy: 'newest_wins' }, rooms: ['t:x'] } };
  const { socket, inbox } = await stage.connect('a3', options);
  await stage.join({ a1: ['t:y'] });
  await stage.at('a', ({ socket, id }) => socket('a3').leave(id('a3')));
  await stage.at('a', ({ io }) => void setInterval(() => io.to('t:x').emit('tick', Date.now()), 10));
  await inbox.until('gets ticks', (messages) => messages.length > 0);
  const { process } = fleet.servers[0];
  fleet.defer(() => process.kill());
  await process.freeze();
  await stage.connect('b3', options);
  const movedAt = Date.now();
  socket.emit('send', 't:y', 'from the old socket', () => {});
  process.signal('SIGCONT');
  await inbox.until('is closed', () => inbox.hasEnded);
  const late = inbox.take().filter(([event, time]) => event === 'tick' && Number(time) >= movedAt);
  assert.deepEqual(late, [], 'the old socket gets emits after the move');
  // A barrier of another server may be lost until this one has its new session.
  await stage.at('a', ({ io }) => io.local.emit('end'));
  const witness = stage.client('a1').inbox;
  await witness.until('gets a local emit', (messages) => messages.some(([event]) => event === 'end'));
  assert.deepEqual(witness.take(), [['end']], 'an event of the old socket is handled');
}

/**
 * Clients come and go in a dynamic namespace, some in the middle of their admission, so that it
 * closes and opens again and again. They leave nothing in the directory.
 * @type {Check}
 */
export async function churn(fleet) {
  const stage = await Stage.open(fleet);
  const [namespace, user] = [`/${fleet.name('team')}`, fleet.name('user')];
  const visit = async (/** @type {number} */ number) => {
    const room = `t:${number % 5}`;
    const auth = { user: number % 2 ? user : undefined, roomsBefore: [`t:own-${number}`], rooms: [room] };
    const socket = open(fleet.servers[0], auth, namespace);
    const texts = /** @type {string[]} */ ([]);
    socket.on('text', (text) => texts.push(text));
    if (number % 3 === 0) await new Promise((resolve) => socket.io.once('open', () => setImmediate(resolve)));
    else {
      await accepted(socket, 'connect');
      await stage.at(
        'b',
        ({ io }, name, room, text) => io.of(name).to(room).emit('text', text),
        namespace,
        room,
        `${number}`,
      );
      await eventually(`visitor ${number} gets its emit`, () => texts.includes(`${number}`));
    }
    socket.close();
  };
  await stage.connect('b4', { namespace });
  const visitors = Array.from({ length: 300 }, (_, number) => number).values();
  const visitInTurn = async () => {
    for (const number of visitors) await visit(number);
  };
  await Promise.all([visitInTurn(), visitInTurn()]);
  const path = `/v1/topics?prefix=${encodeURIComponent(namespace)}`;
  await becomes(`the list of rooms of ${namespace}`, async () => (await fleet.service.get(path)).topics, []);
  await becomes(`the list of connections of ${user}`, () => fleet.service.connections(user), []);
}
