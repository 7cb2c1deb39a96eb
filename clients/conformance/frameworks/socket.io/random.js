/** Script of random steps, on few rooms, so that they often fill and empty. */
import { SERVERS, Stage, serverOf } from './stage.js';

/**
 * @import { Dice } from '../engine/dice.js'
 * @import { Action } from './stage.js'
 * @typedef {{ namespace: string, to: any[], except: any[], byEmitter: boolean }} Selection a room
 *   with the name of a client stands for its socket ID
 * @typedef {Omit<Selection, 'byEmitter'> & { method: string, tag: string }} Order part of a volley
 */

const STEPS = 60;
const NAMESPACES = ['/', '/', '/', '/chat'];
const ROOMS = ['x', 'y', 't:x', 't:y', 't:z', 7, '7', `t:${'long'.repeat(40)}`];
const METHODS = ['emit', 'emit', 'emit', 'emit', 'emitWithAck', 'fetchSockets', 'socketsJoin', 'socketsLeave'];

/** Steps from one volley to the next. */
const VOLLEY_EVERY = STEPS / 5;

/** Orders for each server in a volley, and their methods. */
const VOLLEY_ORDERS = 16;
const VOLLEY_METHODS = ['emit', 'emitWithAck', 'emitWithAck', 'fetchSockets', 'fetchSockets', 'serverSideEmitWithAck'];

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
    if (step % VOLLEY_EVERY === VOLLEY_EVERY / 2) await volley(stage, dice, step);

    const roll = dice.below(20);
    if (roll < 2) await connect(dice.pick(SERVERS), dice.pick(NAMESPACES));
    else if (roll < 3) await stage.disconnect(dice.pick(stage.names));
    else if (roll < 8) await changeRooms(stage, dice);
    else await operate(stage, dice, roll < 9 ? 'disconnectSockets' : dice.pick(METHODS), step);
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
 * @param {number} step
 */
function operate(stage, dice, method, step) {
  const server = dice.pick(SERVERS);
  const rooms = [...ROOMS, ...dice.some(stage.names, 2, 2)];
  const selection = {
    namespace: dice.pick(NAMESPACES),
    to: method === 'disconnectSockets' ? dice.some(rooms, 1, 1) : dice.some(rooms, 0, 3),
    except: dice.chance(0.3) ? dice.some(rooms, 1, 2) : [],
    byEmitter: !['emitWithAck', 'fetchSockets'].includes(method) && dice.chance(0.2),
  };
  const values = method.startsWith('emit')
    ? [method === 'emit' ? 'event' : 'question', `${server}-${step}`, payload(dice, 2)]
    : method.startsWith('sockets')
      ? [dice.some(ROOMS, 1, 2)]
      : [];
  return stage.step(server, call, selection, method, values);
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
 * Lets all servers emit and ask at once, each with content of its own.
 * @param {Stage} stage
 * @param {Dice} dice
 * @param {number} step
 */
function volley(stage, dice, step) {
  const rooms = [...ROOMS, ...stage.names];
  /** @type {(tag: string) => Order} */
  const order = (tag) => ({
    tag,
    method: dice.pick(VOLLEY_METHODS),
    namespace: dice.pick(NAMESPACES),
    to: dice.some(rooms, 0, 2),
    except: dice.chance(0.2) ? dice.some(rooms, 1, 2) : [],
  });
  const ordersOf = (/** @type {string} */ server) =>
    Array.from({ length: VOLLEY_ORDERS }, (_, number) => order(`${server}-${step}-${number}`));
  return stage.volley(carryOut, SERVERS.map(ordersOf));
}

/** @type {Action<[Order[], number]>} */
const carryOut = ({ io, id }, orders, timeoutMs) => {
  const resolve = (/** @type {any[]} */ rooms) => rooms.map((room) => (/^[abc]\d+$/.test(room) ? id(room) : room));

  /** @type {(order: Order) => Promise<unknown[]>} */
  const answersTo = async ({ method, tag, namespace, to, except }) => {
    const operator = io.of(namespace).timeout(timeoutMs).to(resolve(to)).except(resolve(except));
    if (method === 'emit') return [operator.emit('event', tag)];
    if (method === 'emitWithAck') return operator.emitWithAck('question', tag);
    if (method === 'fetchSockets')
      return (await operator.fetchSockets()).map(({ id, data, handshake }) => [id, data, handshake?.auth.name]);

    // This method has only the timeout of the adapter, which is an hour.
    const timeout = new Promise((_, reject) => setTimeout(reject, timeoutMs, new Error('timeout reached')));
    return /** @type {Promise<unknown[]>} */ (Promise.race([io.of(namespace).serverSideEmitWithAck('census', tag), timeout]));
  };

  const failure = (/** @type {any} */ error) => {
    if (error.name !== 'SwitchboardError' && !/timeout|timed out/.test(error.message)) throw error;
    return { failed: new Set(error.responses) };
  };
  return Promise.all(orders.map((order) => answersTo(order).then((answers) => new Set(answers), failure)));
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
