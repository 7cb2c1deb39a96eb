/** Random script: senders of all kinds emit, call, change rooms and disconnect. */
import { emit } from './scripts.js';
import { SERVERS, Stage } from './stage.js';

/**
 * @import { Dice } from '../engine/dice.js'
 * @import { Command } from './peer.js'
 */

const STEPS = 30;

/** Steps from one volley to the next. */
const VOLLEY_EVERY = STEPS / 5;

/** Commands for each server in a volley. */
const VOLLEY_COMMANDS = 8;

const NAMESPACES = ['/', '/', '/chat'];

const ROOMS = ['t:1', 't:2', 't:3', 'plain', 5];

/** @type {import('../engine/framework.js').Framework['random']} */
export async function random(fleet, transcript, dice) {
  const stage = await Stage.open(fleet, transcript);
  for (let step = 0; step < STEPS; step++) {
    if (step % VOLLEY_EVERY === VOLLEY_EVERY / 2) await volley(stage, dice, step);

    const server = dice.pick(SERVERS);
    if (dice.chance(0.2)) {
      const name = `${server}${step + 3}${dice.below(2)}`;
      await stage.connect(name, dice.pick(NAMESPACES), { rooms: dice.some(ROOMS, 0, 3) });
    }
    const by = dice.chance(0.25) ? 'writer' : 'server';
    const tags = Array.from({ length: 1 + dice.below(5) }, (_, number) => `${server}-${step}-${number}`);
    const commands = tags.map((tag) => ({ ...action(stage, dice, tag, by), by }));
    await stage.step(server, .../** @type {Command[]} */ (commands));
    const name = dice.pick(namesOf(stage));
    if (stage.client(name).socket.connected && dice.chance(0.3)) {
      await stage.step(name.charAt(0), { method: 'rooms', ...stage.socketOf(name) });
      await stage.step(server, { method: 'call', event: 'ask', data: `${server}-${step}`, ...stage.socketOf(name) });
    }
  }
}

/**
 * Lets all servers emit, call and list members at once, each with content of its own.
 * @param {Stage} stage
 * @param {Dice} dice
 * @param {number} step
 */
function volley(stage, dice, step) {
  const connected = namesOf(stage).filter((name) => stage.client(name).socket.connected);

  /** @type {(data: string) => Command} */
  const command = (data) => {
    const roll = dice.below(3);
    if (roll === 0 && connected.length > 0)
      return { method: 'call', event: 'ask', data, ...stage.socketOf(dice.pick(connected)) };

    const { sid, namespace } = stage.socketOf(dice.pick(namesOf(stage)));
    const room = dice.pick([...ROOMS, sid, null]);
    return roll === 1 ? { method: 'members', namespace, room } : emit('volley', { namespace, room, data });
  };

  /** @type {(server: string) => [string, Command][]} */
  const ordersOf = (server) =>
    Array.from({ length: VOLLEY_COMMANDS }, (_, number) => [server, command(`${server}-${step}-volley-${number}`)]);
  return stage.volley(SERVERS.flatMap(ordersOf));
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
 * @param {string} tag content that no other message has
 * @param {string} by
 * @returns {Command}
 */
function action(stage, dice, tag, by) {
  const { sid, namespace } = stage.socketOf(dice.pick(namesOf(stage)));
  const [room, roll] = [dice.pick(ROOMS), dice.below(40)];
  if (roll < 12) return { method: 'enter_room', sid, namespace, room };
  if (roll < 16) return { method: 'leave_room', sid, namespace, room };
  if (roll < 17) return { method: 'close_room', namespace, room };
  // A write-only manager for Redis fails at `disconnect`.
  if (roll < 18 && by === 'server') return { method: 'disconnect', sid, namespace };
  return emit('random', {
    namespace,
    data: dice.chance(0.2) ? { bytes: Buffer.from(tag) } : tag,
    room: dice.pick([room, room, room, sid, undefined, dice.some([...ROOMS, sid], 1, 3)]),
    skip_sid: dice.chance(0.2) ? sid : undefined,
  });
}
