/** Observations of one script on one fleet. */
import assert from 'node:assert/strict';
import { inspect, isDeepStrictEqual } from 'node:util';
import { show } from '../../harness/time.js';

/** Steps before a difference that its report shows. */
const CONTEXT_STEPS = 8;

export class Transcript {
  /**
   * Steps, each with the number of reports up to its end.
   * @type {{ label: string, value: unknown, reports: number }[]}
   */
  steps = [];
  #reports;

  /** @param {() => number} [reports] counts the reports of possible losses, under a fault */
  constructor(reports = () => 0) {
    this.#reports = reports;
  }

  /**
   * @param {string} label
   * @param {unknown} value without IDs and times
   */
  note(label, value) {
    this.steps.push({ label, value, reports: this.#reports() });
  }

  /**
   * Throws at the first step that differs.
   * @param {Transcript} reference
   */
  assertEquals(reference) {
    for (let index = 0; index < Math.max(this.steps.length, reference.steps.length); index++) {
      const [ours, theirs] = [this.steps[index], reference.steps[index]];
      if (isDeepStrictEqual(ours, theirs)) continue;
      const earlier = this.steps
        .slice(Math.max(index - CONTEXT_STEPS, 0), index)
        .map(({ label }) => `  after ${label}`);
      const heading = `step ${index + 1} differs: ${(ours ?? theirs)?.label}`;
      assert.fail([heading, difference(ours, theirs, 'step'), ...earlier].join('\n'));
    }
  }

  toString() {
    const options = { depth: 8, compact: true, breakLength: Infinity, maxStringLength: 200 };
    return this.steps.map(({ label, value }) => `    ${label}: ${inspect(value, options)}`).join('\n');
  }
}

/**
 * Describes the innermost part in which two values first differ.
 * @param {any} ours
 * @param {any} theirs
 * @param {string} path
 * @returns {string}
 */
function difference(ours, theirs, path) {
  const areNested = [ours, theirs].every((value) => typeof value === 'object' && value !== null);
  const keys = areNested ? Object.keys(ours) : [];
  const hasSameKeys = areNested && isDeepStrictEqual(keys, Object.keys(theirs));
  const key = hasSameKeys ? keys.find((key) => !isDeepStrictEqual(ours[key], theirs[key])) : undefined;
  if (key !== undefined) return difference(ours[key], theirs[key], `${path}.${key}`);
  return `  at ${path}\n  Redis:       ${show(theirs)}\n  Switchboard: ${show(ours)}`;
}
