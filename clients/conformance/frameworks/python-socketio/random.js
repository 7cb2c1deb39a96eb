/** Random script: senders of all kinds emit, call, change rooms and disconnect. */
import { emit } from './scripts.js';
import { SERVERS, Stage } from './stage.js';

/**
 * @import { Dice } from '../engine/dice.js'
 * @import { Command } from './peer.js'
 */

const STEPS = 30;

const NAMESPACES = ['/', '/', '/chat'];

const ROOMS = ['t:1', 't:2', 't:3', 'plain', 5];

/** @type {import('../engine/framework.js').Framework['random']} */
export async function random(fleet, transcript, dice) {
  const stage = await Stage.open(fleet, transcript);
  for (let step = 0; step < STEPS; step++) {
    const server = dice.pick(SERVERS);
    if (dice.chance(0.2)) {
      const name = `${server}${step + 3}${dice.below(2)}`;
      await stage.connect(name, dice.pick(NAMESPACES), { rooms: dice.some(ROOMS, 0, 3) });
    }
    const by = dice.chance(0.25) ? 'writer' : 'server';
    const commands = Array.from({ length: 1 + dice.below(5) }, (_, data) => ({ ...action(stage, dice, data, by), by }));
    await stage.step(server, .../** @type {Command[]} */ (commands));
    const name = dice.pick(namesOf(stage));
    if (stage.client(name).socket.connected && dice.chance(0.3)) {
      await stage.step(name.charAt(0), { method: 'rooms', ...stage.socketOf(name) });
      await stage.step(server, { method: 'call', event: 'ask', data: step, ...stage.socketOf(name) });
    }
  }
}

/**
 * All clients but the controllers, also those that are disconnected.
 * @param {Stage} stage
 */
function namesOf(stage) {
  return [...stage.clients.keys()].filter((name) => name.length > 1);
}

/**
 * @param {Stage} stage
 * @param {Dice} dice
 * @param {number} number
 * @param {string} by
 * @returns {Command}
 */
function action(stage, dice, number, by) {
  const { sid, namespace } = stage.socketOf(dice.pick(namesOf(stage)));
  const [room, roll] = [dice.pick(ROOMS), dice.below(40)];
  if (roll < 12) return { method: 'enter_room', sid, namespace, room };
  if (roll < 16) return { method: 'leave_room', sid, namespace, room };
  if (roll < 17) return { method: 'close_room', namespace, room };
  // A write-only manager for Redis fails at `disconnect`.
  if (roll < 18 && by === 'server') return { method: 'disconnect', sid, namespace };
  return emit('random', {
    namespace,
    data: dice.chance(0.2) ? { bytes: Buffer.from([number]) } : number,
    room: dice.pick([room, room, room, sid, undefined, dice.some([...ROOMS, sid], 1, 3)]),
    skip_sid: dice.chance(0.2) ? sid : undefined,
  });
}
