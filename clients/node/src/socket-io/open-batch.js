/**
 * Pushes of a process without a session, in one HTTP request at a time. A response waits for no
 * stalled receiver: it has a cursor instead, behind which the next request continues the batch.
 */
import { randomUUID } from 'node:crypto';
import { SwitchboardError, isTransient } from '../errors.js';
import { itemResult } from '../pushes.js';
import { fieldsOf } from './routes.js';

/**
 * @import { Cluster } from '../cluster.js'
 * @import { OutgoingBatch, Result, Settle } from './outbox.js'
 */

/** Limits of one request. */
const REQUEST_MAX = { batches: 100, bytes: 2 ** 20 };

/** Longest pause between two requests that only ask for results. */
const POLL_MS_MAX = 250;

/** Time for a request with nothing but notices, which are repeated anyway. */
const NOTICE_MS = 1000;

/**
 * @typedef {object} Request
 * @property {string} idempotencyKey
 * @property {(OutgoingBatch | undefined)[]} batches a settled one leaves a gap
 * @property {Settle} settle
 */

export class OpenBatch {
  splits = false;
  #isBusy = false;
  #cluster;
  #onFree;
  /** @type {string | undefined} */
  #cursor;
  /** Number of the items before the cursor. */
  #items = 0;
  /**
   * Items without a result, by their index in the whole batch.
   * @type {Map<number, { request: Request, position: number }>}
   */
  #open = new Map();
  #sentAt = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #poll;

  /**
   * @param {Cluster} cluster
   * @param {() => void} onFree runs after each request
   */
  constructor(cluster, onFree) {
    this.#cluster = cluster;
    this.#onFree = onFree;
  }

  room() {
    return this.#isBusy ? { batches: 0, bytes: 0 } : REQUEST_MAX;
  }

  /**
   * @param {OutgoingBatch[]} batches
   * @param {Settle} settle
   */
  async send(batches, settle) {
    this.#isBusy = true;
    clearTimeout(this.#poll);
    if (batches.length > 0) this.#sentAt = performance.now();

    const request = { idempotencyKey: randomUUID(), batches, settle };
    for (const position of batches.keys()) this.#open.set(this.#items++, { request, position });
    await (this.#cursor ? this.#continue(request) : this.#begin(request));

    if (this.#cursor) {
      const pauseMs = Math.min((performance.now() - this.#sentAt) / 2, POLL_MS_MAX);
      this.#poll = setTimeout(() => this.send([], settle), pauseMs);
    } else {
      if (this.#open.size > 0) this.#failAll(new SwitchboardError('unknown', 'the response lacks results'));
      this.#items = 0;
    }
    this.#isBusy = false;
    this.#onFree();
  }

  /** @param {Request} request */
  async #begin(request) {
    const call = callOf(request, `{"items":${itemsOf(request)}}`, { 'Switchboard-Batch': 'open' });
    const deadlineMs = request.batches.every((batch) => batch?.messages === 0) ? NOTICE_MS : undefined;
    try {
      const { answer, lost } = await this.#cluster.call({ ...call, deadlineMs });
      this.#take(answer, 0, lost);
    } catch (error) {
      this.#failAll(error);
    }
  }

  /** @param {Request} request */
  async #continue(request) {
    const body = `{"continuation":{"cursor":${JSON.stringify(this.#cursor)},"items":${itemsOf(request)}}}`;
    this.#cursor = undefined;
    try {
      this.#take(await this.#cluster.attempt(callOf(request, body)), 0, false);
    } catch {
      await this.#repeatAll();
    }
  }

  /** Sends the open requests again, each to its end. Receivers know their items by the keys. */
  async #repeatAll() {
    for (const [index, { request, position }] of this.#open) {
      const first = index - position;
      try {
        const { answer, lost } = await this.#cluster.call(callOf(request, `{"items":${itemsOf(request)}}`));
        this.#take(answer, first, lost);
      } catch (error) {
        if (isTransient(error)) return this.#failAll(new SwitchboardError('unknown', error.message));
        for (const each of request.batches.keys()) this.#settle(first + each, refused(error));
      }
    }
  }

  /**
   * @param {{ results: any[], cursor?: string | null }} answer
   * @param {number} first index of the first result, in a response that has them all
   * @param {boolean} lost
   */
  #take({ results, cursor }, first, lost) {
    for (const [position, result] of results.entries()) {
      this.#settle(result.index ?? first + position, itemResult(result, { idempotencyKey: '', lost }));
    }
    this.#cursor = cursor ?? undefined;
  }

  /** @param {unknown} error */
  #failAll(error) {
    for (const index of this.#open.keys()) this.#settle(index, refused(error));
  }

  /**
   * @param {number} index
   * @param {Result} result
   */
  #settle(index, result) {
    const item = this.#open.get(index);
    if (!item) return;

    const { request, position } = item;
    const batch = /** @type {OutgoingBatch} */ (request.batches[position]);
    this.#open.delete(index);
    request.batches[position] = undefined;
    request.settle(batch, result);
  }
}

/**
 * The ID of an item depends on its position, so an empty item holds the place of a settled one.
 * @param {Request} request
 */
function itemsOf({ batches }) {
  const items = batches.map((batch) => (batch ? `{${fieldsOf(batch.topics)},"data":[${batch.content}]}` : '{}'));
  return `[${items.join()}]`;
}

/**
 * @param {Request} request
 * @param {string} body
 * @param {Record<string, string>} [further] headers
 */
function callOf({ idempotencyKey }, body, further) {
  const headers = { 'Idempotency-Key': idempotencyKey, ...further };
  return { method: 'POST', path: '/v1/push:batch', headers, body: Buffer.from(body), changes: true, isPush: true };
}

/**
 * @param {any} error
 * @returns {Result}
 */
function refused(error) {
  return { outcome: 'refused', error };
}
