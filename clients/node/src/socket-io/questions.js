/** Questions to other servers. Each waits for the servers that got it, as long as they live. */
import { afterPatience } from '../registry/patience.js';

/**
 * @import { Message } from './messages.js'
 * @import { OnReceipt } from './outbox.js'
 */

/** Interval at which the directory is asked about the servers that owe an answer. */
const CHECK_EVERY_MS = 200;

/**
 * @typedef {object} Question
 * @property {(message: Message) => void} take handles an `answer` or an `ack`
 * @property {OnReceipt} onReceipt
 * @property {Set<string>} [owing] sessions whose end completes their answer
 * @property {() => void} [review]
 */

/** @typedef {(id: number, onReceipt: OnReceipt) => void} Send */

export class Questions {
  /** @type {Map<number, Question>} */
  #open = new Map();
  #id = 0;
  #isGone;
  /** Sessions with a check in flight. @type {Set<string>} */
  #checked = new Set();
  /** @type {NodeJS.Timeout | undefined} */
  #checker;

  /** @param {(session: string) => Promise<boolean>} isGone */
  constructor(isGone) {
    this.#isGone = isGone;
  }

  /** @param {Message} message */
  take(message) {
    this.#open.get(message.re ?? 0)?.take(message);
  }

  /**
   * Collects one answer from each server that has the namespace.
   * @param {Send} send
   * @param {number} timeoutMs
   * @returns {Promise<{ answers: Message[], error?: Error }>}
   */
  collect(send, timeoutMs) {
    /** @type {Map<string | undefined, Message>} */
    const answers = new Map();
    /** @type {(result: { answers: Message[], error?: Error }) => void} */
    let resolve;
    const end = (/** @type {Error | undefined} */ error) => {
      cancel();
      this.#open.delete(id);
      resolve({ answers: [...answers.values()].filter(({ absent }) => !absent), error });
    };
    /** @type {Question} */
    const question = {
      take: (message) => (answers.set(message.from, message), question.review?.()),
      review() {
        for (const session of question.owing ?? []) if (answers.has(session)) question.owing?.delete(session);
        if (question.owing?.size === 0) end(undefined);
      },
      onReceipt: (error, sessions) => {
        if (error) return end(error);
        question.owing = new Set(sessions);
        question.review?.();
        if (question.owing.size > 0) this.#checker ??= setInterval(() => this.#check(), CHECK_EVERY_MS).unref();
      },
    };
    const id = this.#ask(send, question);
    const cancel = afterPatience(timeoutMs, () => {
      const sessions = [...(question.owing ?? [])];
      const text = `timeout reached: only ${answers.size} responses received out of ${answers.size + (sessions.length || 1)}`;
      end(Object.assign(new Error(text), { sessions }));
    });
    return new Promise((settle) => (resolve = settle));
  }

  /**
   * Passes on the counts of clients and their acknowledgements. A server that dies is not struck,
   * because that would turn the loss of its clients' answers into a success.
   * @param {Send} send
   * @param {number} timeoutMs
   * @param {{ count: (clients: number) => void, ack: (reply: unknown) => void }} operator
   * @param {(error: Error) => void} report
   * @returns {Promise<number>} number of servers that send a count; pending after a failure
   */
  acknowledge(send, timeoutMs, { count, ack }, report) {
    /** @type {Set<string | undefined>} */
    const servers = new Set();
    /** @type {(servers: number) => void} */
    let resolve;
    const id = this.#ask(send, {
      take: ({ kind, from, data }) => (kind === 'ack' ? ack(data) : (servers.add(from), count(data ?? 0))),
      onReceipt: (error, sessions) => (error ? report(error) : resolve(new Set([...servers, ...sessions]).size)),
    });
    setTimeout(() => this.#open.delete(id), timeoutMs).unref();
    return new Promise((settle) => (resolve = settle));
  }

  /**
   * @param {Send} send throws for a message without a JSON form
   * @param {Question} question
   */
  #ask(send, question) {
    const id = ++this.#id;
    send(id, (error, sessions) => this.#open.has(id) && question.onReceipt(error, sessions));
    this.#open.set(id, question);
    return id;
  }

  #check() {
    const owing = new Set([...this.#open.values()].flatMap(({ owing }) => [...(owing ?? [])]));
    for (const session of owing) if (!this.#checked.has(session)) this.#strikeIfGone(session);
    if (owing.size > 0) return;
    clearInterval(this.#checker);
    this.#checker = undefined;
  }

  /** @param {string} session */
  async #strikeIfGone(session) {
    this.#checked.add(session);
    if (await this.#isGone(session))
      for (const question of this.#open.values()) if (question.owing?.delete(session)) question.review?.();
    this.#checked.delete(session);
  }
}
