/** Comparison of a transcript under a fault with that of Redis without one. */
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { show } from '../../harness/time.js';

/**
 * @import { Transcript } from './transcript.js'
 * @typedef {{ results: any[], got: Record<string, unknown[]> }} Observation value of a step. The
 *   result of a question that has failed is `{ failed: ANSWERS }`
 * @typedef {object} Gap message or answer that Redis has, and our adapter lacks
 * @property {string} label of its step
 * @property {number} reports number of reports before that step
 * @property {string} [client] receiver of a message
 * @property {unknown} value
 */

/** What our adapter lacks. Anything that it has beyond Redis is foreign, doubled or wrong. */
export class Shortfall {
  /** @type {Gap[]} */
  gaps = [];
  /** Questions that have told their caller of a failure. */
  failures = 0;

  /**
   * Throws at the first step with a surplus.
   * @param {Transcript} ours
   * @param {Transcript} reference
   */
  constructor(ours, reference) {
    for (const [index, theirs] of reference.steps.entries()) {
      const step = ours.steps[index];
      assert(step?.label === theirs.label, `step ${index + 1} is not ${theirs.label}, but ${step?.label}`);

      const place = { label: `step ${index + 1}, ${step.label}`, reports: ours.steps[index - 1]?.reports ?? 0 };
      const observed = /** @type {Observation} */ (step.value);
      const expected = /** @type {Observation} */ (theirs.value);
      for (const [at, result] of expected.results.entries()) this.#compareResult(place, observed.results[at], result);
      for (const client of Object.keys({ ...expected.got, ...observed.got }))
        this.#compareMessages({ ...place, client }, observed.got[client] ?? [], expected.got[client] ?? []);
    }
  }

  /**
   * @param {Omit<Gap, 'value'>} place
   * @param {any} result
   * @param {unknown} expected
   */
  #compareResult(place, result, expected) {
    if (isDeepStrictEqual(result, expected)) return;

    const answers = result?.failed ?? result;
    const wrong = `${place.label}\n  Redis:       ${show(expected)}\n  Switchboard: ${show(result)}`;
    assert(Array.isArray(answers) && Array.isArray(expected), `a result is wrong in ${wrong}`);

    const lacking = expected.map((value) => ({ ...place, value }));
    for (const answer of answers)
      assert(strike(lacking, place, answer), `the answer ${show(answer)} is foreign or doubled in ${wrong}`);

    if (result.failed) this.failures++;
    else this.gaps.push(...lacking);
  }

  /**
   * A message may arrive in a later step than its own.
   * @param {Omit<Gap, 'value'>} place
   * @param {unknown[]} messages
   * @param {unknown[]} expected
   */
  #compareMessages(place, messages, expected) {
    if (isDeepStrictEqual(messages, expected)) return;

    const due = expected.map((value) => ({ ...place, value }));
    let late = 0;
    for (const message of messages) {
      if (strike(due, place, message)) continue;
      const isLate = strike(this.gaps, place, message);
      assert(isLate, `${place.client} gets ${show(message)}, which is foreign or doubled, in ${place.label}`);
      late++;
    }

    assert(due.length + late > 0, `${place.client} gets ${show(messages)} out of order in ${place.label}`);
    this.gaps.push(...due);
  }
}

/**
 * Removes the first gap that a value fills.
 * @param {Gap[]} gaps
 * @param {Pick<Gap, 'client'>} receiver
 * @param {unknown} value
 * @returns {boolean} whether there was one
 */
function strike(gaps, { client }, value) {
  const index = gaps.findIndex((gap) => gap.client === client && isDeepStrictEqual(gap.value, value));
  return index >= 0 && gaps.splice(index, 1).length > 0;
}
