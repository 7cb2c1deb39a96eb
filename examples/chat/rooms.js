/** Rooms and their messages, in memory in place of a database. */
import { randomUUID } from 'node:crypto';

/** Number of messages that a room keeps. */
const HISTORY = 100;

/**
 * @typedef {{ id: number, user: string, text: string }} Message
 * @typedef {{ topic: string, name: string, owner?: string, members?: string[] }} Room
 * A room without `members` is public.
 */

/** @type {Room[]} */
const rooms = ['lobby', 'help'].map((name) => ({ topic: `public:${name}`, name }));
/** @type {Map<Room, Message[]>} */
const messages = new Map();
let lastId = 0;

/** @param {string} user */
export function roomsOf(user) {
  return rooms.filter(({ members }) => !members || members.includes(user));
}

/** @param {string} owner @param {string} name */
export function addRoom(owner, name) {
  rooms.push({ topic: `private:${randomUUID()}`, name, owner, members: [owner] });
}

/** @param {Room} room */
export function messagesOf(room) {
  return messages.get(room) ?? [];
}

/** @param {Room} room @param {string} user @param {string} text */
export function addMessage(room, user, text) {
  const message = { id: ++lastId, user, text };
  messages.set(room, [...messagesOf(room), message].slice(-HISTORY));
  return message;
}
