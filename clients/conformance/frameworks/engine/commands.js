/** Shell commands for the programs in the folders of the frameworks. */
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { CURRENT } from './libraries.js';

/**
 * Runs a file with the packages of the library for Python. The fleet sets `PYTHONPATH`.
 * @param {URL} file
 * @param {string[]} parameters
 */
export function python(file, ...parameters) {
  return quoted([join(CURRENT, 'python/.venv/bin/python'), fileURLToPath(file), ...parameters]);
}

/**
 * @param {URL} file
 * @param {string[]} parameters
 */
export function node(file, ...parameters) {
  return quoted([process.env.SERVER_RUNTIME ?? process.execPath, fileURLToPath(file), ...parameters]);
}

/** @param {string[]} words */
function quoted(words) {
  return words.map((word) => `'${word.replaceAll("'", "'\\''")}'`).join(' ');
}
