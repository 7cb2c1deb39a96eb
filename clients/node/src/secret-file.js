/** Secrets and keys that come as the content of a file. The program has the same grammar. */
import { isUtf8 } from 'node:buffer';

/** Marks of a line that is no secret, each with its cause. @type {[RegExp, string][]} */
const FLAWS = [
  [/\p{Cc}/u, 'has a control character'],
  [/^(["']).*\1$/s, 'stands in quotation marks; remove them'],
  [/^(;|\/\/|-----|\{\{|\$\{|<%)|:$/, 'looks like a heading or a placeholder; begin a comment with #'],
  [/^[^\p{Alphabetic}\p{N}]*$/u, 'has no letter or digit; begin a comment with #'],
];

/**
 * Secrets in a setting. Text with a line break is the content of a file, and anything else is the
 * secret itself. An error names the number of a line, and never its text.
 * @template {string | Uint8Array} T
 * @param {string} setting its name, for errors
 * @param {T} value
 * @param {number} [bytesMin]
 * @returns {[T | string, ...string[]]}
 */
export function secretsIn(setting, value, bytesMin = 0) {
  const bytes = Buffer.from(value);
  if (!bytes.includes('\n') || !isUtf8(bytes)) {
    if (bytes.length < bytesMin) throw new TypeError(`${setting}: at least ${bytesMin} bytes`);
    return [value];
  }

  // `trim` also drops a byte-order mark.
  const lines = bytes.toString().split('\n').map((line) => line.replace(/(^|\s)#.*/s, '').trim());
  const [first, ...others] = lines.filter(Boolean);
  if (first === undefined) throw new TypeError(`${setting}: the file has no secret; # begins a comment`);

  for (const [index, line] of lines.entries()) {
    const flaw = line && flawOf(line, bytesMin, others.length > 0);
    if (flaw) throw new TypeError(`${setting}: line ${index + 1} ${flaw}`);
  }
  return [first, ...others];
}

/**
 * Key for the API, from its text or from the content of its file.
 * @param {string} value
 */
export function keyIn(value) {
  const [key, ...others] = secretsIn('key', value);
  if (others.length > 0) throw new TypeError('key: the file has several keys; leave only one');
  return key.trim();
}

/**
 * @param {string} line
 * @param {number} bytesMin
 * @param {boolean} hasOthers whether the file has further secrets
 */
function flawOf(line, bytesMin, hasOthers) {
  const flaw = FLAWS.find(([mark]) => mark.test(line));
  if (flaw) return flaw[1];
  if (Buffer.byteLength(line) < bytesMin) return `has fewer than ${bytesMin} bytes`;
  return hasOthers && /\s/.test(line) ? 'has white space beside other secrets; begin a comment with #' : undefined;
}
