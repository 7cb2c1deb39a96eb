/** Back end of the chat in Express: sessions, tokens, and the checks before each push. */
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import express from 'express';
import { Service, TokenSigner } from 'switchboard-service';
import { addMember, addMessage, addRoom, markRead, roomsOf, viewOf } from './rooms.js';

/**
 * @import { Request } from 'express'
 * @import { AddressInfo } from 'node:net'
 */

const {
  PORT = '3000',
  SWITCHBOARD_API = 'http://127.0.0.1:8101,http://127.0.0.1:8102',
  SWITCHBOARD_WS = 'ws://127.0.0.1:8001/ws,ws://127.0.0.1:8002/ws',
} = process.env;

/** Lifetime of the token for a private room. */
const ROOM_TOKEN_MS = 10_000;
/** Time after which no gateway accepts such a token, with its leeway of 5 s. */
const ROOM_TOKEN_END_MS = ROOM_TOKEN_MS + 7000;
/** Time for which a push to a user waits for a page that is reconnecting. */
const PUSH_TTL_MS = 30_000;

const service = new Service({ apis: SWITCHBOARD_API });
const signer = new TokenSigner({ secret: readFileSync('secret', 'utf8') });
/** @type {Map<string, { user: string, device: string }>} */
const sessions = new Map();
const app = express().use(express.static('public'), express.json());

// A real application checks a password here.
app.post('/api/login', async (request, response) => {
  const cookie = randomUUID();
  const user = textOf(request, 40);

  await endSession(cookieOf(request));
  sessions.set(cookie, { user, device: randomUUID() });
  response.cookie('chat', cookie, { httpOnly: true, sameSite: 'strict' }).json({});
});

app.post('/api/logout', async (request, response) => {
  await endSession(cookieOf(request));
  response.clearCookie('chat').json({});
});

app.get('/api/session', (request, response) => {
  const { user, device } = sessionOf(request);
  const rooms = roomsOf(user).map((room) => viewOf(room, user));
  response.json({ user, device, rooms, urls: SWITCHBOARD_WS.split(',') });
});

// Pages publish only typing signals, and ignore those of users who are no members of the room.
app.get('/api/token', (request, response) => {
  const { user, device } = sessionOf(request);
  const rights = { subscribe: ['public:*'], publish: ['public:*', 'private:*'], presence: true };
  response.json(signer.connection(user, { device, ...rights }));
});

app.post('/api/rooms', async (request, response) => {
  const { user } = sessionOf(request);
  addRoom(textOf(request, 40), user);
  response.json(await announceRooms([user]));
});

app.get('/api/rooms/:topic/token', (request, response) => {
  const { user, room } = membershipOf(request);
  response.json(signer.subscription(user, room.topic, { ttlMs: ROOM_TOKEN_MS }));
});

app.get('/api/rooms/:topic/messages', (request, response) => {
  response.json(membershipOf(request).room.messages);
});

// The message is stored first: a page that misses the push finds it by the route above.
app.post('/api/rooms/:topic/messages', async (request, response) => {
  const { user, room } = membershipOf(request);
  const message = addMessage(room, user, textOf(request, 2000));
  response.json(report([await service.pushToTopic(room.topic, { event: 'message', data: message })]));
});

// The push clears the unread mark in the other tabs and browsers of the user.
app.post('/api/rooms/:topic/read', async (request, response) => {
  const { user, room } = membershipOf(request);
  if (!Number.isInteger(request.body?.id)) refuse(400, 'The request is invalid.');

  const data = { topic: room.topic, id: markRead(room, user, request.body.id) };
  response.json(report([await service.pushToUser(user, { event: 'read', data, ttlMs: PUSH_TTL_MS })]));
});

app.post('/api/rooms/:topic/invite', async (request, response) => {
  const { room, guest } = guestOf(request);
  addMember(room, guest);
  response.json(await announceRooms([...room.members.keys()]));
});

app.post('/api/rooms/:topic/remove', async (request, response) => {
  const { room, guest } = guestOf(request);
  room.members.delete(guest);

  const evict = async () => {
    if (!room.members.has(guest)) await service.unsubscribe(guest, [room.topic]);
  };
  // Until its end, a token from before the removal lets the guest subscribe again.
  setTimeout(() => evict().catch(console.error), ROOM_TOKEN_END_MS);
  await evict();

  response.json(await announceRooms([...room.members.keys(), guest]));
});

/** @type {express.ErrorRequestHandler} */
const sendError = (error, _request, response, next) => {
  if (error.expose) response.status(error.status).send({ error: error.message });
  else next(error);
};
app.use(sendError);

const server = app.listen(Number(PORT), '127.0.0.1', (error) => {
  if (error) throw error;
  console.log(`Open http://127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}/`);
});

/**
 * Ends a session and revokes all tokens of its user. The user's other browsers still have their
 * sessions, so they fetch a new token and reconnect.
 * @param {string} cookie
 */
async function endSession(cookie) {
  const session = sessions.get(cookie);
  sessions.delete(cookie);
  if (session) await service.logout(session.user);
}

/**
 * Tells pages to load their list of rooms.
 * @param {string[]} users
 */
async function announceRooms(users) {
  const results = await service.pushToUsers(users, { event: 'rooms', data: null, ttlMs: PUSH_TTL_MS });
  return report([...results.values()]);
}

/**
 * Warns the sender of a push that may have missed a connected page.
 * @param {{ outcome: string }[]} results
 */
function report(results) {
  const isSettled = results.every(({ outcome }) => ['delivered', 'accepted', 'offline'].includes(outcome));
  return isSettled ? {} : { warning: 'Saved, but some pages may show it only after a reload.' };
}

/** @param {Request} request */
function cookieOf(request) {
  return /(?:^|; )chat=([^;]*)/.exec(request.headers.cookie ?? '')?.[1] ?? '';
}

/** @param {Request} request */
function sessionOf(request) {
  return sessions.get(cookieOf(request)) ?? refuse(401, 'You are not logged in.');
}

/** @param {Request} request */
function membershipOf(request) {
  const { user } = sessionOf(request);
  const room = roomsOf(user).find(({ topic }) => topic === request.params.topic);
  return room ? { user, room } : refuse(403, 'You are no member of this room.');
}

/**
 * Room of the requesting owner, and the user whom the request names.
 * @param {Request} request
 */
function guestOf(request) {
  const { user, room } = membershipOf(request);
  const guest = textOf(request, 40);
  if (user !== room.owner) refuse(403, 'Only the owner changes the members.');
  if (guest === user) refuse(400, 'You own this room.');
  return { room, guest };
}

/** @param {Request} request @param {number} max */
function textOf(request, max) {
  const given = request.body?.text;
  const text = typeof given === 'string' ? given.toWellFormed().replace(/\p{Cc}/gu, ' ').trim() : '';
  return text && text.length <= max ? text : refuse(400, `Type 1 to ${max} characters.`);
}

/** @param {number} status @param {string} message @returns {never} */
function refuse(status, message) {
  throw Object.assign(new Error(message), { status, expose: true });
}
