/**
 * Questions to other servers. Each waits for the servers that got it, as long as they live.
 *
 * No two questions in a fleet have the same ID. Only the receipt of a question lists the sessions
 * that got it. An answer can precede that receipt by seconds, and until then its ID is the proof
 * that its sender was asked.
 */
import { randomBytes } from 'node:crypto';
import { setLoopTimeout } from '../loop-timeout.js';
import { fits } from './messages.js';

/**
 * @import { Message, QuestionId } from './messages.js'
 * @import { OnReceipt } from './outbox.js'
 */

/** Interval at which the directory is asked about the servers that owe an answer. */
const CHECK_EVERY_MS = 200;

/** Errors of the Redis adapter, which applications match. @type {Record<string, string>} */
const TIMEOUT_TEXTS = {
  sockets: 'timeout reached while waiting for fetchSockets response',
  rooms: 'timeout reached while waiting for allRooms response',
};

/**
 * @typedef {object} Question
 * @property {Message} message
 * @property {(message: Message) => void} take handles an `answer` or an `ack`
 * @property {OnReceipt} onReceipt
 * @property {Set<string | undefined>} [asked] sessions that may answer; unknown before the receipt
 * @property {Set<string>} [owing] sessions whose end completes their answer
 * @property {(gone?: string) => void} review ends the question if it is complete
 */

/** @typedef {(id: string, onReceipt: OnReceipt) => void} Send */

export class Questions {
  /** @type {Map<QuestionId | undefined, Question>} */
  #open = new Map();
  #idPrefix = randomBytes(9).toString('base64url');
  #ids = 0;
  #isGone;
  #onMalformed;
  /** Sessions with a check in flight. @type {Set<string>} */
  #checked = new Set();
  /** @type {NodeJS.Timeout | undefined} */
  #checker;
  /** @type {(() => void) | undefined} */
  #onIdle;

  /**
   * @param {{ isGone: (session: string) => Promise<boolean>,
   *   onMalformed: (message: Message) => void }} hub
   */
  constructor({ isGone, onMalformed }) {
    this.#isGone = isGone;
    this.#onMalformed = onMalformed;
  }

  get isIdle() {
    return this.#open.size === 0;
  }

  /**
   * Waits for `isIdle`. Only the latest caller is woken.
   * @returns {Promise<void>}
   */
  idle() {
    if (this.isIdle) return Promise.resolve();
    return new Promise((resolve) => (this.#onIdle = resolve));
  }

  /**
   * Ends the exchanges of patterns, whose timers would keep a closed server alive.
   * @param {import('../errors.js').SwitchboardError} error
   */
  endExchanges(error) {
    for (const question of this.#open.values()) {
      if (question.message.kind === 'patterns') question.onReceipt(error, []);
    }
  }

  /** @param {Message} message an `answer` or an `ack`, possibly for another server */
  take(message) {
    const question = this.#open.get(message.re);
    if (!question || question.asked?.has(message.from) === false) return;

    const isExpected = message.kind === 'ack' ? question.message.kind === 'emit' : fits(question.message, message);
    if (isExpected && typeof message.from === 'string') question.take(message);
    else this.#onMalformed(message);
  }

  /**
   * Collects one answer from each server that has the namespace.
   * @param {Message} message
   * @param {Send} send
   * @param {number} timeoutMs
   * @returns {Promise<{ answers: Message[], error?: Error }>}
   */
  collect(message, send, timeoutMs) {
    /** @type {Map<string | undefined, Message>} */
    const answers = new Map();
    /** @type {(result: { answers: Message[], error?: Error }) => void} */
    let resolve;
    const end = (/** @type {Error | undefined} */ error) => {
      cancel();
      this.#remove(id);
      resolve({ answers: [...answers.values()].filter(({ absent }) => !absent), error });
    };

    /** @type {Question} */
    const question = {
      message,
      take(answer) {
        answers.set(answer.from, answer);
        question.review();
      },
      review() {
        for (const session of question.owing ?? []) {
          if (answers.has(session)) question.owing?.delete(session);
        }
        if (question.owing?.size === 0) end(undefined);
      },
      onReceipt: (error, sessions) => {
        if (error) return end(error);

        question.asked = new Set(sessions);
        for (const session of answers.keys()) {
          if (!question.asked.has(session)) answers.delete(session);
        }

        question.owing = new Set(sessions);
        question.review();
      },
    };

    const id = this.#ask(send, question);
    const cancel = setLoopTimeout(timeoutMs, () => {
      const sessions = [...(question.owing ?? [])];
      const expected = answers.size + (sessions.length || 1);
      const text = TIMEOUT_TEXTS[message.kind] ?? `timeout reached: only ${answers.size} responses received out of ${expected}`;
      end(Object.assign(new Error(text), { sessions }));
    });
    return new Promise((settle) => (resolve = settle));
  }

  /**
   * Passes on the counts of clients and their acknowledgements. A server that ends before its count
   * has no clients. One that ends later still owes their answers, so the emit times out.
   * @param {Message} message
   * @param {Send} send
   * @param {number} timeoutMs
   * @param {{ count: (clients: number) => void, ack: (reply: unknown) => void }} operator
   * @param {(error: Error) => void} report
   * @returns {Promise<number>} number of servers that send a count; pending after a failure
   */
  acknowledge(message, send, timeoutMs, { count, ack }, report) {
    /** @type {Set<string | undefined>} */
    const counted = new Set();
    let missingAcks = 0;
    /** @type {(servers: number) => void} */
    let resolve;

    /** @type {Question} */
    const question = {
      message,
      take({ kind, from, data }) {
        if (kind === 'ack') {
          missingAcks--;
          ack(data);
        } else if (!counted.has(from)) {
          counted.add(from);
          question.owing?.delete(String(from));
          missingAcks += data ?? 0;
          count(data ?? 0);
        }
        question.review();
      },
      review: (gone) => {
        if (gone) {
          question.asked?.delete(gone);
          count(0);
        }
        if (question.owing?.size === 0 && missingAcks === 0) this.#remove(id);
      },
      onReceipt(error, sessions) {
        if (error) return report(error);
        // The receipt of a repeated push can lack a server whose clients got the first one.
        question.asked = new Set([...counted, ...sessions]);
        question.owing = new Set(sessions.filter((session) => !counted.has(session)));
        resolve(question.asked.size);
        question.review();
      },
    };

    const id = this.#ask(send, question);
    setTimeout(() => this.#remove(id), timeoutMs).unref();
    return new Promise((settle) => (resolve = settle));
  }

  /**
   * @param {Send} send throws for a message without a JSON form
   * @param {Question} question
   */
  #ask(send, question) {
    const id = `${this.#idPrefix}-${++this.#ids}`;
    send(id, (error, sessions) => {
      if (this.#open.has(id)) question.onReceipt(error, sessions);
      if (question.owing?.size) this.#checker ??= setInterval(() => this.#check(), CHECK_EVERY_MS).unref();
    });
    this.#open.set(id, question);
    return id;
  }

  /** @param {string} id */
  #remove(id) {
    this.#open.delete(id);
    if (this.#onIdle && this.isIdle) this.#onIdle();
  }

  #check() {
    const owing = new Set([...this.#open.values()].flatMap(({ owing }) => [...(owing ?? [])]));
    for (const session of owing) {
      if (!this.#checked.has(session)) this.#dropIfGone(session);
    }

    if (owing.size > 0) return;
    clearInterval(this.#checker);
    this.#checker = undefined;
  }

  /** @param {string} session */
  async #dropIfGone(session) {
    this.#checked.add(session);
    if (await this.#isGone(session)) {
      for (const question of this.#open.values()) {
        if (question.owing?.delete(session)) question.review(session);
      }
    }
    this.#checked.delete(session);
  }
}
