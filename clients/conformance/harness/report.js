/** Report of a failure. */

/** @import { Testbed } from './testbed.js' */

/**
 * Prints the cause of a failure, its place in the case, and the logs.
 * @param {string} name
 * @param {unknown} error
 * @param {Testbed} testbed
 */
export function report(name, error, testbed) {
  const stack = error instanceof Error ? (error.stack ?? '') : '';
  const places = stack.split('\n').filter((line) => /^ +at .*\/(cases|frameworks)\//.test(line));
  console.error([`${name}: ${cause(error)}`, ...places, ...testbed.logs(), ''].join('\n'));
  return false;
}

/** @param {unknown} error */
export function cause(error) {
  return error instanceof Error ? error.message : String(error);
}
