/** Numbered messages from each server to rooms with a member at each server, and their audit. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { becomes, eventually, later, show } from '../../harness/time.js';

/**
 * @import { Server } from '../../harness/server.js'
 * @import { Fleet } from './fleet.js'
 * @import { Peer } from './framework.js'
 * @typedef {{ peer: Peer, server: Server, user: string }} Member
 * @typedef {{ losses: number, missed: number[] }} Reports counts at the sender and at each receiver
 * @typedef {'receiver' | 'either side' | 'nowhere'} Side where a report counts. One at the sender
 *   names no receiver, so it proves little while a server is known to be away
 * @typedef {object} Lane
 * @property {string} room
 * @property {Member} sender
 * @property {Member[]} receivers its own, so that `missed` in one lane excuses no loss in another
 * @property {Reports[]} sent reports before each message; only a later one excuses its loss
 * @property {unknown} [failure]
 */

/** Messages that a lane sends without a wait between them. */
const BURST = 3;

/** Pause of a lane after a burst. It grows with the time of that burst, to spare a slow machine. */
const PAUSE = { factor: 4, minMs: 75, maxMs: 1000 };

/**
 * Connects a new user.
 * @param {Fleet} fleet
 * @param {Server} server
 * @returns {Promise<Member>}
 */
export async function connect(fleet, server) {
  const user = fleet.name('user');
  const peer = await fleet.framework.connect(server, user);
  fleet.defer(() => peer.close());
  return { peer, server, user };
}

export class Traffic {
  #fleet;
  #lanes;
  #isFinished = false;

  /**
   * Connects the clients, and returns when messages arrive.
   * @param {Fleet} fleet
   */
  static async start(fleet) {
    const open = async (/** @type {Server} */ from, /** @type {string} */ room) => {
      const [sender, ...receivers] = await Promise.all([
        connect(fleet, from),
        ...fleet.servers.map((server) => connect(fleet, server)),
      ]);
      await Promise.all(receivers.map(({ peer }) => peer.join(room)));
      return { room, sender, receivers, sent: [] };
    };
    const { servers, framework } = fleet;
    const lanes = servers.flatMap((server) => framework.faultRooms.map((stem) => open(server, fleet.name(stem))));
    const traffic = new Traffic(fleet, await Promise.all(lanes));
    await traffic.flows();
    return traffic;
  }

  /**
   * @param {Fleet} fleet
   * @param {Lane[]} lanes
   */
  constructor(fleet, lanes) {
    this.#fleet = fleet;
    this.#lanes = lanes;
    this.members = lanes.flatMap(({ sender, receivers }) => [sender, ...receivers]);
    fleet.defer(() => (this.#isFinished = true));
    for (const lane of lanes) this.#run(lane);
  }

  /** Sends a further burst in each lane, so that a fault meets messages on their way. */
  step() {
    for (const lane of this.#lanes) later(this.#burst(lane));
  }

  /**
   * Waits until each receiver has got a message that was sent after this call.
   * @param {Server} [absent] server whose senders and receivers don't count
   */
  async flows(absent) {
    const routes = this.#routes().filter(
      ({ lane, receiver }) => ![lane.sender.server, receiver.server].includes(/** @type {Server} */ (absent)),
    );
    const marks = routes.map(({ lane }) => lane.sent.length);
    for (const [index, { lane, receiver, name }] of routes.entries()) {
      await eventually(`messages flow ${name}`, () => {
        if (lane.failure) throw lane.failure;
        assert(receiver.peer.isOpen && lane.sender.peer.isOpen, `a socket has closed ${name}`);
        return Number(receiver.peer.received.at(-1)?.split(' ')[1]) >= Number(marks[index]);
      });
    }
  }

  /**
   * Waits until the directory has one connection of each user at a running server, and no others.
   * @returns {Promise<string[]>} IDs of the connections
   */
  async listed() {
    /** @type {string[]} */
    const ids = [];
    for (const { user, server } of this.members) {
      /** @type {{ id: string }[]} */
      let found = [];
      const count = async () => (found = await this.#fleet.service.connections(user)).length;
      await becomes(`the number of connections of ${user}`, count, isAlive(server) ? 1 : 0);
      ids.push(...found.map(({ id }) => id));
    }
    return ids;
  }

  /**
   * Checks that each message so far has arrived once and in order, or that its loss is reported.
   * @param {Side} side
   */
  async audit(side) {
    const routes = this.#routes().map((route) => ({ ...route, sent: [...route.lane.sent] }));
    let [due, lost] = [0, 0];
    for (const { lane, receiver, index, name, sent } of routes) {
      const numbers = () => numbersOf(receiver.peer.received, lane.room, name);
      numbers();
      if (!isAlive(lane.sender.server) || !isAlive(receiver.server)) continue;
      const unreported = () => {
        const [arrived, now] = [new Set(numbers()), this.#reports(lane)];
        const isReported = (/** @type {Reports} */ before) =>
          (side !== 'nowhere' && now.missed[index] !== before.missed[index]) ||
          (side === 'either side' && now.losses > before.losses);
        return sent.flatMap((before, number) => (arrived.has(number) || isReported(before) ? [] : [number]));
      };
      await becomes(`the list of messages ${name} that are lost without a report`, unreported, []);
      due += sent.length;
      lost += sent.length - numbers().filter((number) => number < sent.length).length;
    }
    return `${due - lost} arrived, ${lost} reported as lost`;
  }

  /**
   * Stops the traffic, and audits it.
   * @param {Side} side
   */
  async finish(side) {
    await this.flows(this.members.find(({ server }) => !isAlive(server))?.server);
    this.#isFinished = true;
    this.#fleet.notes.push(await this.audit(side));
  }

  #routes() {
    return this.#lanes.flatMap((lane) =>
      lane.receivers.map((receiver, index) => {
        const name = `in ${lane.room} from ${lane.sender.server.process.name} to ${receiver.server.process.name}`;
        return { lane, receiver, index, name };
      }),
    );
  }

  /** @param {Lane} lane */
  async #run(lane) {
    while (!this.#isFinished && !lane.failure && isAlive(lane.sender.server)) {
      const began = performance.now();
      await this.#burst(lane).catch((error) => (lane.failure = error));
      await sleep(Math.min(Math.max(PAUSE.factor * (performance.now() - began), PAUSE.minMs), PAUSE.maxMs));
    }
  }

  /** @param {Lane} lane */
  async #burst(lane) {
    const { room, sender, sent } = lane;
    const reports = this.#reports(lane);
    await Promise.all(Array.from({ length: BURST }, () => sender.peer.send(room, `${room} ${sent.push(reports) - 1}`)));
  }

  /**
   * @param {Lane} lane
   * @returns {Reports}
   */
  #reports({ sender, receivers }) {
    return { losses: this.#fleet.lossesAt(sender.server), missed: receivers.map(({ peer }) => peer.missed) };
  }
}

/** @param {Server} server */
function isAlive(server) {
  return server.process.exit === undefined;
}

/**
 * Numbers of the messages of a receiver, which must be of its room and must ascend.
 * @param {string[]} texts
 * @param {string} room
 * @param {string} route
 */
function numbersOf(texts, room, route) {
  let previous = -1;
  return texts.map((text) => {
    assert(text.startsWith(`${room} `), `${show(text)} has arrived ${route}`);
    const number = Number(text.slice(room.length));
    assert(number > previous, `message ${number} has arrived after ${previous} ${route}`);
    return (previous = number);
  });
}
