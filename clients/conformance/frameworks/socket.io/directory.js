/** Checks of what Redis can't do. */
import assert from 'node:assert/strict';
import { PATIENCE_MS, becomes, eventually } from '../../harness/time.js';
import { PREFIXES, SERVERS, Stage } from './stage.js';

/** @import { Check } from '../engine/framework.js' */

/** @type {Check} */
export async function users(fleet) {
  const { service } = fleet;
  const stage = await Stage.open(fleet);
  const [user, { inbox }] = [`${stage.userPrefix}b1`, stage.client('b1')];
  const count = async () => (await service.connections(user)).length;
  await becomes(`the number of connections of ${user}`, count, 1);

  await service.request('POST', `/v1/users/${user}/push`, { event: 'news', data: { number: 1 } });
  await inbox.until('gets the push', (messages) => messages.length > 0);
  const call = { event: 'question', data: 2, timeout_ms: Math.min(PATIENCE_MS, 300_000) };
  assert.deepEqual((await service.request('POST', `/v1/users/${user}/call`, call)).reply, ['b1', 2]);
  assert.deepEqual(await stage.settle('a push and a call', 'b'), {
    b1: [
      ['news', { number: 1 }],
      ['question', 2],
    ],
  });

  await service.request('POST', `/v1/users/${user}/disconnect`, {});
  await inbox.until('is disconnected', () => inbox.hasEnded);
  assert.deepEqual(
    inbox.take().map(([event]) => event),
    ['switchboard:close', 'disconnect'],
  );
  await becomes(`the number of connections of ${user}`, count, 0);
}

/** @type {Check} */
export async function refusals(fleet) {
  const stage = await Stage.open(fleet);
  const oldest = { auth: { user: { user: fleet.name('owner'), policy: 'oldest_wins' } } };
  await stage.connect('a3', oldest);
  await assert.rejects(stage.connect('b3', oldest), (/** @type {any} */ error) => error.data?.code === 'conflict');

  const newest = { auth: { user: { user: fleet.name('mover'), policy: 'newest_wins' } } };
  const { inbox } = await stage.connect('a5', newest);
  await stage.connect('b5', newest);
  await inbox.until('is replaced', () => inbox.hasEnded);
  assert.deepEqual(await stage.at('c', async ({ io, names }) => names(await io.fetchSockets())), stage.names);
}

/**
 * A targeted room is a topic, and a server without members does not get its payloads.
 * @type {Check}
 */
export async function targeting(fleet) {
  const stage = await Stage.open(fleet);
  const room = fleet.name('t:room');
  await stage.join({ b1: [room], b2: [room] });
  assert((await shareAtC(stage, [])) > 1, 'the measurement misses a payload for all servers');
  if (!fleet.variables.TARGETED) return assert((await shareAtC(stage, [room])) > 1, 'the room is targeted');
  // After a join or a start, an adapter may send to all servers for a while.
  await eventually('the server without members is spared', async () => (await shareAtC(stage, [room])) < 0.02);
  const path = `/v1/topics/${encodeURIComponent(room)}`;
  const members = async () =>
    (await fleet.service.get(`${path}/members`)).members.map((/** @type {any} */ { user }) => user);
  await becomes(`the list of members of ${room}`, members, [`${stage.userPrefix}b1`]);
  await fleet.service.request('POST', `${path}/push`, { event: 'news', data: 1 });
  await stage.client('b2').inbox.until('gets the push', (messages) => messages.length > 0);
  assert.deepEqual(await stage.settle('a push', 'b'), { b1: [['news', 1]], b2: [['news', 1]] });
}

/**
 * A member rule covers the rooms of sockets with a user, targeted or not, except those of IDs.
 * @type {Check}
 */
export async function members(fleet) {
  const { service } = fleet;
  const stage = await Stage.open(fleet);
  const rooms = PREFIXES.map((prefix) => fleet.name(`${prefix}room`));
  const allHave = async (/** @type {string[]} */ ...names) => {
    const users = names.map((name) => stage.userPrefix + name);
    for (const room of rooms) await service.listsUsers(room, users);
  };
  await stage.join({ a1: rooms, a2: rooms });

  fleet.defer(() => service.request('DELETE', '/v1/member-rules/all', undefined, 404));
  await service.request('PUT', '/v1/member-rules/all', { topics: ['*'], grace_ms: 0 });
  // A registration brings the rule to a server before its next renewal.
  await Promise.all(SERVERS.map((server) => stage.connect(`${server}3`)));
  await allHave('a1');
  for (const name of ['a1', 'a3']) await service.listsUsers(stage.client(name).id, []);

  await stage.join({ b1: rooms, c1: rooms });
  await allHave('a1', 'b1', 'c1');

  await stage.at('b', ({ io, socket }, rooms) => io.in(socket('b1').id).socketsLeave(rooms), rooms);
  await stage.disconnect('a1');
  await allHave('c1');
}

/**
 * Emits a large payload at `a`, and returns the share of its size that the process `c` has parsed.
 * The counters of the kernel leave out the bytes that Bun receives.
 * @param {Stage} stage
 * @param {string[]} rooms with the members `b1` and `b2`, or none for all clients
 */
export async function shareAtC(stage, rooms) {
  const bytes = 1_000_000;
  await stage.at('c', () => {
    const { parse } = JSON;
    let length = 0;
    JSON.parse = (text, reviver) => {
      length += text.length;
      return parse(text, reviver);
    };

    Reflect.set(globalThis, 'endMeasurement', () => {
      JSON.parse = parse;
      return length;
    });
  });

  const got = await stage.step(
    'a',
    ({ io }, rooms, bytes) => io.to(rooms).emit('large', 'x'.repeat(bytes)),
    rooms,
    bytes,
  );
  assert.deepEqual(Object.keys(got), rooms.length > 0 ? ['b1', 'b2'] : stage.names);
  return (await stage.at('c', () => Reflect.get(globalThis, 'endMeasurement')())) / bytes;
}
