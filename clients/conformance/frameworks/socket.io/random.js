/** Script of random steps, on few rooms, so that they often fill and empty. */
import { SERVERS, Stage, serverOf } from './stage.js';

/**
 * @import { Dice } from '../engine/dice.js'
 * @import { Action } from './stage.js'
 * @typedef {{ namespace: string, to: any[], except: any[], byEmitter: boolean }} Selection a room
 *   with the name of a client stands for its socket ID
 */

const STEPS = 60;
const NAMESPACES = ['/', '/', '/', '/chat'];
const ROOMS = ['x', 'y', 't:x', 't:y', 't:z', 7, '7', `t:${'long'.repeat(40)}`];
const METHODS = ['emit', 'emit', 'emit', 'emit', 'emitWithAck', 'fetchSockets', 'socketsJoin', 'socketsLeave'];

/** @type {import('../engine/framework.js').Framework['random']} */
export async function random(fleet, transcript, dice) {
  const stage = await Stage.open(fleet, transcript);
  let number = 2;
  const connect = (/** @type {string} */ server, /** @type {string} */ namespace) =>
    stage.connect(`${server}${++number}`, { namespace, auth: { rooms: dice.some(ROOMS, 0, 3) } });
  for (let step = 0; step < STEPS; step++) {
    // Only a client proves that its server has got a barrier, so each namespace needs one.
    for (const server of SERVERS) {
      const present = stage.names
        .filter((name) => serverOf(name) === server)
        .map((name) => stage.client(name).namespace);
      for (const namespace of new Set(NAMESPACES)) if (!present.includes(namespace)) await connect(server, namespace);
    }
    const roll = dice.below(20);
    if (roll < 2) await connect(dice.pick(SERVERS), dice.pick(NAMESPACES));
    else if (roll < 3) await stage.disconnect(dice.pick(stage.names));
    else if (roll < 8) await changeRooms(stage, dice);
    else await operate(stage, dice, roll < 9 ? 'disconnectSockets' : dice.pick(METHODS));
  }
  for (const name of new Set(NAMESPACES))
    await stage.step('a', ({ io }, name) => /** @type {any} */ (io.of(name).adapter).allRooms(), name);
}

/**
 * Joins and leaves in one tick, and awaits nothing.
 * @param {Stage} stage
 * @param {Dice} dice
 */
function changeRooms(stage, dice) {
  const name = dice.pick(stage.names);
  const changes = Array.from({ length: 1 + dice.below(4) }, () => ({
    joins: dice.chance(0.7),
    room: dice.pick(ROOMS),
  }));
  /** @type {Action<[string, { joins: boolean, room: any }[]]>} */
  const change = ({ socket }, name, changes) => {
    for (const { joins, room } of changes) socket(name)[joins ? 'join' : 'leave'](room);
  };
  return stage.step(serverOf(name), change, name, changes);
}

/**
 * @param {Stage} stage
 * @param {Dice} dice
 * @param {string} method of a `BroadcastOperator`
 */
function operate(stage, dice, method) {
  const rooms = [...ROOMS, ...dice.some(stage.names, 2, 2)];
  const selection = {
    namespace: dice.pick(NAMESPACES),
    to: method === 'disconnectSockets' ? dice.some(rooms, 1, 1) : dice.some(rooms, 0, 3),
    except: dice.chance(0.3) ? dice.some(rooms, 1, 2) : [],
    byEmitter: !['emitWithAck', 'fetchSockets'].includes(method) && dice.chance(0.2),
  };
  const values = method.startsWith('emit')
    ? [method === 'emit' ? 'event' : 'question', payload(dice, 2)]
    : method.startsWith('sockets')
      ? [dice.some(ROOMS, 1, 2)]
      : [];
  return stage.step(dice.pick(SERVERS), call, selection, method, values);
}

/** @type {Action<[Selection, string, unknown[]]>} */
const call = async ({ io, emitter, id, names, patience }, { namespace, to, except, byEmitter }, method, values) => {
  const resolve = (/** @type {any[]} */ rooms) => rooms.map((room) => (/^[abc]\d+$/.test(room) ? id(room) : room));
  /** @type {any} */
  const origin = byEmitter ? emitter.of(namespace) : io.of(namespace).timeout(patience);
  const operator = origin.to(resolve(to)).except(resolve(except));
  const result = await operator[method](...values);
  if (method === 'emitWithAck') return new Set(result);
  return method === 'fetchSockets' ? names(result) : undefined;
};

/**
 * @param {Dice} dice
 * @param {number} depth
 * @returns {unknown}
 */
function payload(dice, depth) {
  const length = dice.chance(0.1) ? 40_000 + dice.below(60_000) : dice.below(20);
  const leaves = [
    () => dice.below(1000) / 8,
    () => null,
    () => dice.pick(['x', 'é', '😀', '"']).repeat(length),
    () => Buffer.alloc(length, dice.below(256)),
    () => new Date(dice.below(1e12)),
  ];
  const branches = [
    () => [payload(dice, depth - 1), payload(dice, depth - 1)],
    () => ({ key: payload(dice, depth - 1) }),
  ];
  return dice.pick(depth > 0 ? [...leaves, ...branches, ...branches] : leaves)();
}
