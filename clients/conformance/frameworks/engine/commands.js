/** Shell commands for the programs in the folders of the frameworks. */
import { fileURLToPath } from 'node:url';

const PYTHON_LIBRARY = fileURLToPath(new URL('../../../python', import.meta.url));

/**
 * Runs a file with the library for Python and its packages.
 * @param {URL} file
 * @param {string[]} parameters
 */
export function python(file, ...parameters) {
  const interpreter = ['env', `PYTHONPATH=${PYTHON_LIBRARY}/src`, `${PYTHON_LIBRARY}/.venv/bin/python`];
  return quoted([...interpreter, fileURLToPath(file), ...parameters]);
}

/**
 * @param {URL} file
 * @param {string[]} parameters
 */
export function node(file, ...parameters) {
  return quoted([process.execPath, fileURLToPath(file), ...parameters]);
}

/** @param {string[]} words */
function quoted(words) {
  return words.map((word) => `'${word.replaceAll("'", "'\\''")}'`).join(' ');
}
