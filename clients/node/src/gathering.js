/**
 * Gathering of concurrent pushes into one request. It replaces only the first attempt of a call,
 * and ends as that attempt would. Deadlines, retries and results stay with each call.
 */
import { nextTick } from 'node:process';
import { clearTimeout, setTimeout } from 'node:timers';
import { SwitchboardError, errorOf, isTransient } from './errors.js';
import { PushQueue } from './push-queue.js';

/** @import { Request } from './endpoint.js' */

/** Time for which a request can hold later calls back. */
const HOLD_MS = 5;

/** Calls in flight from which later ones wait. Two callers never wait for each other. */
const BUSY_CALLS = 2;

/** Limits of a request. Their product is below 1 MiB, the default body limit of nginx. */
const ITEMS_MAX = 100;
const ITEM_BYTES_MAX = 8192;

/** Default `timeoutMs` of the API, and the longest time that a push may make others wait. */
const TIMEOUT_MS = 2000;

/** Time that an attempt needs beyond `timeoutMs`, to outlast a slow push of another call. */
const MARGIN_MS = 500;

/** Time for which a refused request lowers the limit of items. */
const REFUSAL_MS = 60_000;

/** `Retry-After` that the API sends with 429 and 503. The result of an item has no headers. */
const RETRY_AFTER_MS = 1000;

/** Headers that ask for each result as soon as it is known. */
const HEADERS = { Accept: 'application/x-ndjson, application/json' };

/** Idempotency key that HTTP passes on unchanged. */
const PLAIN_KEY = /^(?! )[^\p{Cc}\p{Cs}]+(?<! )$/u;

/** @typedef {{ kind: 'user' | 'connection' | 'topic', name: string }} Receiver */

/**
 * Push as a part of a gathered request.
 * @typedef {object} Item
 * @property {string} text JSON
 * @property {number} bytes
 * @property {string} query
 * @property {number} timeoutMs
 * @property {string} group equal for pushes that wait for the same things
 * @property {AbortSignal} [signal]
 * @property {Item | undefined} next link of the queue
 */

/**
 * Item for a push, unless the push needs a request of its own.
 * @param {Receiver} receiver
 * @param {{ ack?: string, timeout_ms?: number, store?: boolean, rate_per_s?: number }} fields
 * @param {{ body: Buffer, query: string, idempotencyKey: string, signal?: AbortSignal }} request
 * @returns {Item | undefined}
 */
export function itemOf({ kind, name }, fields, { body, query, idempotencyKey, signal }) {
  const { ack = 'written', store, rate_per_s: ratePerS } = fields;
  const timeoutMs = fields.timeout_ms ?? TIMEOUT_MS;
  const isQuick = (ack === 'written' || ack === 'none') && timeoutMs <= TIMEOUT_MS && !ratePerS;
  if (!isQuick || typeof idempotencyKey !== 'string' || !PLAIN_KEY.test(idempotencyKey)) return undefined;

  const head = JSON.stringify({ [kind]: `${name}`, idempotency_key: idempotencyKey });
  const bytes = Buffer.byteLength(head) + body.length;
  if (body.length <= '{}'.length || bytes > ITEM_BYTES_MAX) return undefined;

  // A request waits for the store if one of its pushes does. Without `store`, the rule of a topic
  // decides that, and only the cluster knows the rules.
  let receivers = 'users';
  if (kind === 'topic') receivers = typeof store === 'boolean' ? 'topics' : `topic ${name}`;
  const group = `${ack} ${timeoutMs} ${store === true} ${query} ${receivers}`;

  const text = `${head.slice(0, -1)},${body.toString('utf8', 1)}`;
  return { text, bytes, query, timeoutMs, group, signal, next: undefined };
}

/** Calls that start together. */
class Batch {
  /** Number of the calls that have not returned. */
  calls = 0;
  /** Items of the request. @type {Item[]} */
  sent = [];
  startedAt = Infinity;
  /** Whether the process has refused the request as malformed. */
  isMalformed = false;
  /** @type {AbortController | undefined} */
  request;
  /**
   * Calls without a result.
   * @type {Map<Item, { resolve: (result?: any) => void, reject: (error: unknown) => void }>}
   */
  unanswered = new Map();

  /**
   * @param {string} query
   * @param {number} withinMs
   */
  constructor(query, withinMs) {
    this.query = query;
    this.endsAt = performance.now() + withinMs;
  }

  get lacksResults() {
    return this.sent.some((item) => this.unanswered.has(item));
  }

  /**
   * Adds an item. Resolves with its result, or without one if the call has to go alone.
   * @param {Item} item
   * @returns {Promise<any>}
   */
  add(item) {
    this.calls++;
    return new Promise((resolve, reject) => this.unanswered.set(item, { resolve, reject }));
  }

  /**
   * Takes a line of the response, which has the result of one item.
   * @param {any} line
   */
  takeLine(line) {
    const item = this.sent[line.index];
    if (!item) return;

    this.unanswered.get(item)?.resolve(line);
    this.unanswered.delete(item);
  }
}

/**
 * Batches of calls that may share a request.
 * @typedef {object} Lane
 * @property {string} key
 * @property {Batch} [open] batch that takes further calls
 * @property {PushQueue<Item>} queue its waiting items are those of the open batch
 * @property {Set<Batch>} started
 * @property {boolean} [isReviewed] whether the open batch is looked at when this tick ends
 * @property {NodeJS.Timeout} [timer]
 */

/** Gatherer of the pushes to one process. */
export class Gatherer {
  #post;
  /** @type {Map<string, Lane>} */
  #lanes = new Map();
  #lowered = { itemsMax: ITEMS_MAX, until: 0 };

  /** @param {(request: Request, withinMs: number) => Promise<any>} post */
  constructor(post) {
    this.#post = post;
  }

  /**
   * Makes one attempt of a push, and returns or throws what its own route would.
   * @param {Item} item
   * @param {number} withinMs
   * @param {() => Promise<any>} sendAlone runs in the asynchronous context of the caller
   */
  async send(item, withinMs, sendAlone) {
    item.signal?.throwIfAborted();
    if (!(withinMs >= item.timeoutMs + MARGIN_MS) || this.#itemsMax() < 2) return sendAlone();

    const lane = this.#lane(`${withinMs} ${item.group}`);
    lane.open ??= new Batch(item.query, withinMs);
    const batch = lane.open;
    const answered = batch.add(item);
    lane.queue.push(item);

    if (lane.queue.length >= this.#itemsMax()) this.#start(lane, batch);
    else this.#review(lane);

    try {
      const result = await unlessAborted(answered, item.signal);
      return result ? answerOf(result) : await sendAlone();
    } catch (error) {
      // This push explains the refusal, so the process may well take gathered requests.
      if (batch.isMalformed && error instanceof SwitchboardError && error.status === 400) this.#lowered.until = 0;
      throw error;
    } finally {
      this.#leave(lane, batch, item);
    }
  }

  #itemsMax() {
    return performance.now() < this.#lowered.until ? this.#lowered.itemsMax : ITEMS_MAX;
  }

  /** @param {string} key */
  #lane(key) {
    const lane = this.#lanes.get(key) ?? { key, queue: new PushQueue(), started: new Set() };
    this.#lanes.set(key, lane);
    return lane;
  }

  /**
   * Starts the open batch when it is due. The end of the tick comes after all settled promises, so
   * callers that have just got their results join first.
   * @param {Lane} lane
   */
  #review(lane) {
    if (lane.isReviewed) return;

    lane.isReviewed = true;
    nextTick(() => {
      lane.isReviewed = false;
      const { open } = lane;
      if (!open) return;

      const ms = holdMs(lane.started);
      if (ms === 0) this.#start(lane, open);
      else lane.timer ??= setTimeout(() => this.#start(lane, open), ms);
    });
  }

  /**
   * @param {Lane} lane
   * @param {Batch} batch
   */
  #start(lane, batch) {
    close(lane);
    lane.started.add(batch);
    batch.startedAt = performance.now();

    this.#request(batch, lane.queue.takeBatch()).then(
      () => {
        for (const { resolve } of batch.unanswered.values()) resolve();
      },
      (error) => {
        for (const { reject } of batch.unanswered.values()) reject(error);
      },
    );
  }

  /**
   * @param {Lane} lane
   * @param {Batch} batch
   * @param {Item} item
   */
  #leave(lane, batch, item) {
    if (lane.open === batch) lane.queue.retain((other) => other !== item);
    else lane.queue.complete(item);

    batch.calls--;
    if (batch.calls > 0) return;

    // A response with all results is about to end, and its connection can be used again.
    if (batch.lacksResults) batch.request?.abort();
    lane.started.delete(batch);
    if (lane.open === batch) close(lane);

    if (lane.open) this.#review(lane);
    else if (lane.queue.isIdle) this.#lanes.delete(lane.key);
  }

  /**
   * @param {Batch} batch
   * @param {Item[]} queued
   */
  async #request(batch, queued) {
    const items = queued.filter(({ signal }) => !signal?.aborted);
    if (items.length < 2) return;

    batch.sent = items;
    batch.request = new AbortController();

    const { signal } = batch.request;
    const body = Buffer.from(`{"independent":[${items.map(({ text }) => text).join(',')}]}`);
    const path = `/v1/push:batch${batch.query}`;
    const onLine = batch.takeLine.bind(batch);
    const request = { method: 'POST', path, headers: HEADERS, body, changes: true, onLine, signal };

    try {
      await this.#post(request, Math.max(1, batch.endsAt - performance.now()));
      if (batch.lacksResults) throw new SwitchboardError('unknown', 'the response lacks results');
    } catch (error) {
      if (!(error instanceof SwitchboardError) || isTransient(error)) throw error;

      // Nothing was pushed. The cause is a limit, a proxy or a malformed item.
      const itemsMax = Math.min(this.#itemsMax(), error.status === 413 ? Math.floor(items.length / 2) : 1);
      this.#lowered = { itemsMax, until: performance.now() + REFUSAL_MS };
      batch.isMalformed = error.status === 400;
    }
  }
}

/**
 * Ends the wait of the open batch for further calls.
 * @param {Lane} lane
 */
function close(lane) {
  clearTimeout(lane.timer);
  lane.timer = undefined;
  lane.open = undefined;
}

/**
 * Time for which the requests in flight still hold a batch back.
 * @param {Set<Batch>} started
 */
function holdMs(started) {
  const since = performance.now() - HOLD_MS;
  const recent = [...started].filter(({ startedAt }) => startedAt > since);
  const calls = recent.reduce((sum, batch) => sum + batch.calls, 0);
  return calls < BUSY_CALLS ? 0 : Math.max(...recent.map(({ startedAt }) => startedAt)) - since;
}

/**
 * Answer of the single route, from the result of an item.
 * @param {any} result
 */
function answerOf({ status, ...body }) {
  delete body.index;
  if (!body.error) return body;
  throw errorOf(body, true, { status, retryAfterMs: status === 429 || status === 503 ? RETRY_AFTER_MS : undefined });
}

/**
 * @template T
 * @param {Promise<T>} promise
 * @param {AbortSignal | undefined} signal
 * @returns {Promise<T>}
 */
function unlessAborted(promise, signal) {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal.addEventListener('abort', abort);
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}
