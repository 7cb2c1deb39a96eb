/** Back end that streams an answer to a visitor as stored messages. */
import { createHash, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import express from 'express';
import { Service, TokenSigner } from 'switchboard-service';
import { generate } from './generate.js';

/** @import { AddressInfo } from 'node:net' */

/**
 * Part of an answer.
 * @typedef {object} Piece
 * @property {number} answer number of the answer; a later one has a higher number
 * @property {number} index number of the words before this piece, by which a page counts losses
 * @property {string} text one word
 * @property {boolean} done whether the answer has ended; this last piece has no text
 */

const {
  PORT = '3001',
  SWITCHBOARD_API = 'http://127.0.0.1:8101,http://127.0.0.1:8102',
  SWITCHBOARD_WS = 'ws://127.0.0.1:8001/ws,ws://127.0.0.1:8002/ws',
} = process.env;

/** A section has at most 55 words, so the longest answer fits into the inbox. */
const SECTIONS_MAX = 200;
/** Time for which a piece is repeated. The cluster knows its key for 5 minutes. */
const REPEAT_MS = 240_000;

const service = new Service({ apis: SWITCHBOARD_API });
const signer = new TokenSigner({ secret: readFileSync('secret', 'utf8') });
/** Number of the running answer of each user. @type {Map<string, number>} */
const answers = new Map();
const app = express().use(express.static('public'), express.json());
const client = fileURLToPath(import.meta.resolve('switchboard-client'));
app.use('/client', express.static(dirname(client)));

// A visitor is a random cookie. Lookups show user IDs, so the ID is only a hash of the cookie.
app.use('/api', (request, response, next) => {
  const cookie = /(?:^|; )visitor=([\w-]+)/.exec(request.headers.cookie ?? '')?.[1] ?? randomUUID();
  response.cookie('visitor', cookie, { httpOnly: true, sameSite: 'strict' });
  response.locals.user = `visitor:${createHash('sha256').update(cookie).digest('hex').slice(0, 32)}`;
  next();
});

app.get('/api/urls', (_, response) => response.json(SWITCHBOARD_WS.split(',')));
app.get('/api/token', (_, response) => response.json(signer.connection(response.locals.user)));

app.post('/api/answer', (request, response) => {
  const sections = request.body?.sections;
  const isValid = Number.isInteger(sections) && sections >= 1 && sections <= SECTIONS_MAX;
  if (isValid) stream(response.locals.user, generate(sections)).catch(console.error);
  response.sendStatus(isValid ? 202 : 400);
});

const server = app.listen(Number(PORT), '127.0.0.1', (error) => {
  if (error) throw error;
  console.log(`Open http://127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}/`);
});

/**
 * Pushes each word, until the answer ends or a newer one replaces it.
 * @param {string} user
 * @param {AsyncIterable<string>} words
 */
async function stream(user, words) {
  const answer = Math.max(Date.now(), (answers.get(user) ?? 0) + 1);
  answers.set(user, answer);

  let index = 0;
  try {
    for await (const text of words) {
      if (answers.get(user) !== answer) return;
      await push(user, { answer, index: index++, text, done: false });
    }
    await push(user, { answer, index, text: '', done: true });
  } finally {
    if (answers.get(user) === answer) answers.delete(user);
  }
}

/**
 * Repeats a push until it has a position in the inbox. With its key it is stored only once.
 * @param {string} user
 * @param {Piece} piece
 */
async function push(user, piece) {
  const idempotencyKey = randomUUID();
  const deadline = Date.now() + REPEAT_MS;

  while (Date.now() < deadline) {
    const result = await service.pushToUser(user, { data: piece, store: true }, { idempotencyKey });
    if ('position' in result && result.position) return;
    await sleep(1000);
  }
  throw new Error('the cluster has not stored a piece');
}
