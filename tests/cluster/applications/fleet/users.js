/** Clients of the fleet, and a service that keeps pushing to each of them. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocket } from 'ws';
import { Service } from '../../../../clients/node/src/index.js';
import { eventually } from '../browser.js';

/** @import { Host } from './hosts.js' */

const USERS_PER_HOST = 20;
const ROUND_PAUSE_MS = 200;
const RECONNECT_MS = 200;

/** Time in which a push must arrive. The service itself keeps trying for much longer. */
const IN_TIME_MS = 1500;

/** Client that returns to its host after every close. */
class User {
  /** Process that has welcomed the open socket, or 0. */
  worker = 0;
  /** Closed sockets, and notices of missed pushes. */
  interruptions = 0;
  /** Rounds whose push has arrived. @type {Set<number>} */
  received = new Set();
  /** Answer to the service for each round. @type {string[]} */
  outcomes = [];

  /** @param {string} name @param {Host} host */
  constructor(name, host) {
    this.name = name;
    this.#connect(host);
  }

  /** @param {Host} host */
  #connect(host) {
    const retry = () => void setTimeout(() => this.#connect(host), RECONNECT_MS);
    if (!host.url) return retry();

    const socket = new WebSocket(`${host.url}/?user=${this.name}`);
    socket.on('message', (text) => this.#receive(JSON.parse(`${text}`)));
    socket.on('error', () => socket.terminate());
    socket.on('close', () => {
      this.worker = 0;
      this.interruptions += 1;
      retry();
    });
  }

  /** @param {{ event: string, data: { worker: number, round: number } }} frame */
  #receive({ event, data }) {
    if (event === 'welcome') {
      this.worker = data.worker;
    } else if (event === 'missed') {
      this.interruptions += 1;
    } else {
      assert(!this.received.has(data.round), `${this.name} got a push twice`);
      this.received.add(data.round);
    }
  }
}

export class Users {
  #all;
  #service;
  #nextRound = 0;

  /** @param {Host[]} hosts @param {{ apis: string[], key: string }} access of the service */
  constructor(hosts, access) {
    const homes = hosts.flatMap((host) => Array.from({ length: USERS_PER_HOST }, () => host));
    this.#all = homes.map((host, index) => new User(index === 0 ? 'alice' : `user-${index}`, host));
    this.#service = new Service(access);
    void this.#keepPushing();
  }

  /** A user of the first host. */
  get alice() {
    return this.#all[0] ?? assert.fail('no users');
  }

  /** Number of users at one worker. @param {number} worker */
  at(worker) {
    return this.#all.filter((user) => user.worker === worker).length;
  }

  /** Numbers of users with a welcomed socket, and of those who get the next push in time. */
  async experience() {
    const round = this.#nextRound;
    await Promise.race([this.#pushRound(), sleep(IN_TIME_MS)]);

    const reached = this.#all.filter((user) => user.outcomes[round] === 'delivered' && user.received.has(round));
    return { connected: this.#all.length - this.at(0), reached: reached.length };
  }

  /**
   * Asserts that no socket closes during a procedure, and that every push arrives.
   * @param {() => Promise<void>} procedure
   */
  async noticeNothingOf(procedure) {
    const interruptions = () => this.#all.map((user) => user.interruptions);
    const first = this.#nextRound;
    const before = interruptions();

    await procedure();

    const rounds = Array.from({ length: this.#nextRound - first }, (_, index) => first + index);
    for (const { name, received } of this.#all) {
      await eventually(() => assert(rounds.every((round) => received.has(round)), `${name} lacks a push`));
    }
    assert.deepEqual(interruptions(), before);
  }

  async #keepPushing() {
    for (;;) {
      await this.#pushRound();
      await sleep(ROUND_PAUSE_MS);
    }
  }

  async #pushRound() {
    const round = this.#nextRound;
    this.#nextRound += 1;

    const pushes = this.#all.map(async (user) => {
      const { outcome } = await this.#service.pushToUser(user.name, { event: 'round', data: { round } });
      user.outcomes[round] = outcome;
    });
    await Promise.all(pushes);
  }
}
