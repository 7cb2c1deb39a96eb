/** Back end that streams an answer to a visitor, and keeps the text so far. */
import { createHash, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import express from 'express';
import { Service, TokenSigner } from 'switchboard-service';
import { generate } from './generate.js';

/** @import { AddressInfo } from 'node:net' */

/**
 * Part of an answer. The text so far is a piece with the offset 0.
 * @typedef {object} Piece
 * @property {number} answer number of the answer; a later one has a higher number
 * @property {number} offset position of `text` in the answer
 * @property {string} text
 * @property {boolean} done whether the answer ends with this piece
 */

const {
  PORT = '3001',
  SWITCHBOARD_API = 'http://127.0.0.1:8101,http://127.0.0.1:8102',
  SWITCHBOARD_WS = 'ws://127.0.0.1:8001/ws,ws://127.0.0.1:8002/ws',
} = process.env;

const SENTENCES_MAX = 5000;
/** Time for which the server keeps an answer. */
const KEEP_MS = 3_600_000;
/** Outcomes after which each page has the piece, gets it on its return, or is told of a loss. */
const SETTLED = ['delivered', 'accepted', 'offline'];

const service = new Service({ apis: SWITCHBOARD_API });
const signer = new TokenSigner({ secret: readFileSync('secret', 'utf8').trim() });
/** Latest answer of each user. @type {Map<string, Piece>} */
const answers = new Map();
const app = express().use(express.static('public'), express.json());
app.use('/client', express.static('node_modules/switchboard-client/dist'));

// A visitor is a random cookie. Lookups show user IDs, so the ID is only a hash of the cookie.
app.use('/api', (request, response, next) => {
  const cookie = /(?:^|; )visitor=([\w-]+)/.exec(request.headers.cookie ?? '')?.[1] ?? randomUUID();
  response.cookie('visitor', cookie, { httpOnly: true, sameSite: 'strict' });
  response.locals.user = createHash('sha256').update(cookie).digest('hex').slice(0, 32);
  next();
});

app.get('/api/urls', (_, response) => response.json(SWITCHBOARD_WS.split(',')));
app.get('/api/token', (_, response) => response.json(signer.connection(response.locals.user)));
app.get('/api/answer', (_, response) => response.json(answers.get(response.locals.user) ?? null));

app.post('/api/answer', (request, response) => {
  const sentences = request.body?.sentences;
  const isValid = Number.isInteger(sentences) && sentences >= 1 && sentences <= SENTENCES_MAX;
  if (isValid) stream(response.locals.user, generate(sentences)).catch(console.error);
  response.sendStatus(isValid ? 202 : 400);
});

const server = app.listen(Number(PORT), '127.0.0.1', (error) => {
  if (error) throw error;
  console.log(`Open http://127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}/`);
});

/**
 * Stores each word and then pushes it, until the answer ends or a newer one replaces it.
 * @param {string} user
 * @param {AsyncIterable<string>} words
 */
async function stream(user, words) {
  const number = Math.max(Date.now(), (answers.get(user)?.answer ?? 0) + 1);
  const whole = { answer: number, offset: 0, text: '', done: false };
  const isCurrent = () => answers.get(user) === whole;
  answers.set(user, whole);
  setTimeout(() => isCurrent() && answers.delete(user), KEEP_MS);

  // After a push that is not settled, the next piece starts at the same offset.
  let offset = 0;
  const push = async () => {
    const piece = { ...whole, offset, text: whole.text.slice(offset) };
    const { outcome } = await service.pushToUser(user, { data: piece, ttlMs: 30_000 });
    if (SETTLED.includes(outcome)) offset += piece.text.length;
    return SETTLED.includes(outcome);
  };

  for await (const word of words) {
    if (!isCurrent()) return;
    whole.text += word;
    await push();
  }
  whole.done = true;
  while (isCurrent() && !(await push())) await sleep(1000);
}
