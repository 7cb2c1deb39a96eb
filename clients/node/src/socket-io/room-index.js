/** Rooms of a namespace by their topics. */
import { roomOf, roomTopic, textOf } from './routes.js';

/** @import { Adapter } from 'socket.io-adapter' */

export class RoomIndex {
  #adapter;
  /**
   * Rooms that their topic does not spell out: those with a hashed name, and those that are no text.
   * @type {Map<string, Set<string>>}
   */
  #odd = new Map();

  /** @param {Adapter} adapter */
  constructor(adapter) {
    this.#adapter = adapter;
    adapter.on('create-room', (room) => this.#add(room));
    adapter.on('delete-room', (room) => this.#delete(room));
  }

  /**
   * Rooms with a topic. They may be empty.
   * @param {string} topic
   */
  roomsOf(topic) {
    const { name } = this.#adapter.nsp;
    const plain = roomOf(name, topic);
    const rooms = [...(this.#odd.get(topic) ?? [])];
    return roomTopic(name, plain) === topic ? [plain, ...rooms] : rooms;
  }

  /** @param {string} room */
  #add(room) {
    const topic = this.#oddTopic(room);
    if (topic !== undefined) this.#odd.set(topic, (this.#odd.get(topic) ?? new Set()).add(room));
  }

  /** @param {string} room */
  #delete(room) {
    const topic = this.#oddTopic(room);
    if (topic === undefined) return;

    const rooms = this.#odd.get(topic);
    rooms?.delete(room);
    if (rooms?.size === 0) this.#odd.delete(topic);
  }

  /** @param {string} room */
  #oddTopic(room) {
    const { name } = this.#adapter.nsp;
    const topic = roomTopic(name, textOf(room));
    return roomOf(name, topic) === room ? undefined : topic;
  }
}
