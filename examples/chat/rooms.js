/** Rooms, their messages and the read marks of users, in memory in place of a database. */
import { randomUUID } from 'node:crypto';

/** Number of messages that a room keeps. */
const HISTORY = 100;

/**
 * @typedef {{ id: number, user: string, text: string, at: string }} Message
 *
 * @typedef {object} Room
 * @property {string} topic
 * @property {string} name
 * @property {string} [owner] absent in a public room
 * @property {Map<string, string>} members ID of the invitation of each member of a private room
 * @property {Message[]} messages
 * @property {Map<string, number>} read ID of the last message that each user has read
 *
 * @typedef {ReturnType<typeof viewOf>} RoomView
 */

/** @type {Room[]} */
const rooms = [];
let lastId = 0;
for (const name of ['lobby', 'help']) addRoom(name);

/** @param {string} name @param {string} [owner] of a private room */
export function addRoom(name, owner) {
  const topic = owner ? `private:${randomUUID()}` : `public:${name}`;
  const room = { topic, name, owner, members: new Map(), messages: [], read: new Map() };
  if (owner) addMember(room, owner);
  rooms.push(room);
}

/** @param {Room} room @param {string} user */
export function addMember({ members }, user) {
  if (!members.has(user)) members.set(user, randomUUID());
}

/** @param {string} user */
export function roomsOf(user) {
  return rooms.filter(({ owner, members }) => !owner || members.has(user));
}

/** Room as the pages of one user see it. @param {Room} room @param {string} user */
export function viewOf({ topic, name, owner, members, read }, user) {
  return { topic, name, owner, members: [...members.keys()], invitation: members.get(user), read: read.get(user) ?? 0 };
}

/** @param {Room} room @param {string} user @param {string} text */
export function addMessage(room, user, text) {
  const message = { id: ++lastId, user, text, at: new Date().toISOString() };
  room.messages = [...room.messages, message].slice(-HISTORY);
  return message;
}

/**
 * Moves the read mark of a user forward, and returns it.
 * @param {Room} room @param {string} user @param {number} id
 */
export function markRead({ read }, user, id) {
  const mark = Math.max(read.get(user) ?? 0, Math.min(id, lastId));
  read.set(user, mark);
  return mark;
}
