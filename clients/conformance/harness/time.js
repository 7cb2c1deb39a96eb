/** Times of a run, scaled to the speed of the machine, and waits with a deadline. */
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect, isDeepStrictEqual } from 'node:util';

/** Factor for all times. Beyond 20, the lease would exceed its maximum. */
const SLOWNESS = Math.min(Math.max(Number(process.env.SWITCHBOARD_TEST_SLOWNESS || 3), 1), 20);
if (Number.isNaN(SLOWNESS)) throw new TypeError('SWITCHBOARD_TEST_SLOWNESS: not a number');

/** Deadline of each wait. It is generous, because only a failing case waits for all of it. */
export const PATIENCE_MS = scaled(30_000);

/** Lease of a worker. It outlasts the 2.5 s in which a frozen carrier is noticed. */
export const LEASE_MS = Math.max(6000, scaled(3000));

/**
 * Lease of a worker in a case that waits for none. The cluster takes a worker for stalled after a
 * twentieth of its lease, and then fails its pushes.
 */
export const STEADY_LEASE_MS = Math.min(scaled(10_000), 60_000);

/** Shortest and longest pause between two checks of a condition. */
const PAUSE_MS = { min: 15, max: 200 };

/** @param {number} ms time on a fast, idle machine */
export function scaled(ms) {
  return Math.round(ms * SLOWNESS);
}

/**
 * Polls until `look` returns a truthy value.
 * @template T
 * @param {string | (() => string)} what the condition, as a clause
 * @param {() => T | Promise<T>} look
 * @param {number} [limitMs]
 * @returns {Promise<Exclude<NonNullable<T>, false>>}
 */
export async function eventually(what, look, limitMs = PATIENCE_MS) {
  for (const began = performance.now(); ;) {
    const waited = performance.now() - began;
    const found = await look();
    if (found) return /** @type {Exclude<NonNullable<T>, false>} */ (found);
    if (waited > limitMs) throw overdue(typeof what === 'string' ? what : what(), limitMs);
    await sleep(Math.min(PAUSE_MS.min + waited / 10, PAUSE_MS.max));
  }
}

/**
 * Polls until `look` returns the expected value.
 * @param {string} what the value, as a noun
 * @param {() => unknown} look
 * @param {unknown} expected
 */
export async function becomes(what, look, expected) {
  /** @type {unknown} */
  let latest;
  await eventually(
    () => `${what} is ${show(expected)}; it is ${show(latest)}`,
    async () => isDeepStrictEqual((latest = await look()), expected),
  );
}

/**
 * @param {string} what
 * @param {number} [limitMs]
 */
export function overdue(what, limitMs = PATIENCE_MS) {
  return new Error(`waited ${limitMs / 1000} s in vain until ${what}`);
}

/**
 * Marks a promise that is awaited later, or never if its case fails first.
 * @template T
 * @param {Promise<T>} promise
 */
export function later(promise) {
  promise.catch(() => {});
  return promise;
}

/**
 * Short form of a value, on one line.
 * @param {unknown} value
 */
export function show(value) {
  return inspect(value, { depth: 5, compact: true, breakLength: Infinity, maxArrayLength: 12, maxStringLength: 200 });
}
