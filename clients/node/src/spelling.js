/**
 * Check of the names in an object of options. A call that changes or sends something refuses every
 * unknown name, because that name may have been meant to narrow the call. Reads and settings ignore
 * the properties of the application, and refuse only the near miss of a known name that is absent.
 */

/** Units at the end of a name, in lower case. */
const UNIT = /(ms|millis|milliseconds|secs?|seconds|mins?|minutes|hours|pers|persec|persecond)$/;

/** Words that other libraries, or other parts of Switchboard, have for an option. */
const SYNONYMS = new Map(
  Object.entries({
    after: ['since', 'from', 'fromRevision', 'mark'],
    ageMs: ['ageS', 'maxAge', 'ttl', 'ttlMs'],
    audience: ['aud'],
    devices: ['deviceId', 'deviceIds', 'onlyDevice', 'onlyDevices'],
    except: ['exclude', 'excluded', 'excludeConnections', 'exceptConnections', 'exceptId', 'excludeId', 'excludeIds'],
    issuer: ['iss'],
    key: ['apiKey'],
    keyId: ['kid'],
    max: ['maxConnections', 'connectionsMax'],
    since: ['after', 'from', 'position'],
    ttlMs: ['exp', 'expires', 'expiresIn', 'expiresAt', 'expiry', 'lifetime', 'maxAge'],
    until: ['duration', 'durationMs', 'expires', 'expiresAt', 'expiresIn', 'ttl', 'ttlMs'],
  }),
);

/**
 * Names of one kind of options.
 * @typedef {object} Names
 * @property {readonly string[]} known
 * @property {boolean} [isStrict] whether all other names are refused
 * @property {readonly string[]} [unsupported] otherwise: options that the call can't apply
 */

/**
 * Throws a `TypeError` if a call would drop an option that its caller meant.
 * @param {unknown} options
 * @param {Names} names
 * @param {(name: string) => boolean} [isAppliedElsewhere] whether another argument has the option
 */
export function checkNames(options, { known, isStrict, unsupported = [] }, isAppliedElsewhere) {
  if (options && Symbol.iterator in Object(options)) throw new TypeError('options: an object with names is needed');

  for (const name in Object(options)) {
    if (known.includes(name) || Object(options)[name] === undefined || isAppliedElsewhere?.(name)) continue;

    const meant = known.find((one) => isNear(name, one));
    if (meant && !has(options, meant)) throw new TypeError(`unknown option \`${name}\`; did you mean \`${meant}\`?`);

    if (isStrict || (!meant && has(options, name) && unsupported.some((one) => isNear(name, one)))) {
      throw new TypeError(`option \`${name}\`: this argument can't apply it; it takes \`${known.join('`, `')}\``);
    }
  }
}

/**
 * Returns a list that limits a request to its entries. The API may take an empty one for no limit.
 * @template {readonly unknown[] | undefined} List
 * @param {string} name
 * @param {List} list
 */
export function nonEmpty(name, list) {
  if (list?.length === 0) throw new TypeError(`${name}: the list is empty; skip the call, or leave the option out for all`);
  return list;
}

/**
 * @param {unknown} options
 * @param {string} name
 */
function has(options, name) {
  const value = Object(options)[name];
  return value !== undefined && value !== null;
}

/**
 * Whether a name is the known one in another case or unit, with a typing error, or a synonym. A
 * longer name such as `eventId` is none.
 * @param {string} name
 * @param {string} known
 */
function isNear(name, known) {
  const written = letters(name);
  const stem = (/** @type {string} */ word) => word.replace(UNIT, '');
  const meant = letters(known);
  const hasUnit = /(Ms|PerS)$/.test(known);
  if (hasUnit && stem(written) === stem(meant)) return true;

  const spellings = [meant, ...(SYNONYMS.get(known) ?? []).map(letters)];
  return spellings.some((one) => isMistyped(written, one) || (hasUnit && stem(written) === one));
}

/** @param {string} name */
function letters(name) {
  return name.replace(/[_-]/g, '').toLowerCase();
}

/**
 * @param {string} written
 * @param {string} meant
 */
function isMistyped(written, meant) {
  if (written[0] !== meant[0] || meant.length < 4) return written === meant;
  return isWithin(written, meant, meant.length < 10 ? 1 : 2);
}

/**
 * Whether at most this many inserted, deleted, replaced or swapped letters separate two words.
 * @param {string} from
 * @param {string} to
 * @param {number} errors
 * @returns {boolean}
 */
function isWithin(from, to, errors) {
  if (from === to) return true;
  if (errors === 0 || Math.abs(from.length - to.length) > errors) return false;
  if (from[0] === to[0]) return isWithin(from.slice(1), to.slice(1), errors);

  const rest = (/** @type {number} */ a, /** @type {number} */ b) => isWithin(from.slice(a), to.slice(b), errors - 1);
  return rest(1, 0) || rest(0, 1) || rest(1, 1) || (from[0] === to[1] && from[1] === to[0] && rest(2, 2));
}
