/** Warning about a `key` that is left over from Redis, where that setting is a prefix. */

/** Shortest cluster secret. */
const SECRET_CHARS_MIN = 32;

/**
 * A cluster without keys takes any text, so two applications would hear each other unawares.
 * @param {string | undefined} key
 * @param {(error: Error) => void} report
 */
export function warnOfPrefix(key, report) {
  if (!key || key.startsWith('swk_') || key.length >= SECRET_CHARS_MIN) return;
  report(new Error('`key` is too short for a key of the API. It is no prefix as with Redis; `app` separates applications'));
}
