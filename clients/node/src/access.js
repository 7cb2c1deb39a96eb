/** Logouts and bans: their options and results. */

/**
 * @typedef {object} LogoutOptions
 * @property {Date | string} [issuedBefore] refuses the tokens from before this time; default: now
 * @property {Date | string} [until] time when the last of these tokens has expired by itself;
 *   default: in 400 days
 */

/**
 * @typedef {object} Logout
 * @property {string} user
 * @property {string} issuedBefore time in RFC 3339
 * @property {string} until time in RFC 3339
 * @property {number} revision
 */

/**
 * @typedef {object} BanOptions
 * @property {Date | string | null} [until] end of the ban; default: never
 * @property {string} [reason] text for the client
 * @property {number} [timeoutMs] maximum wait until the connections are gone; default 2,000
 */

/**
 * @typedef {object} Ban
 * @property {string} user
 * @property {string | null} until time in RFC 3339; null: never
 * @property {string | null} reason
 * @property {number} revision revision at which the ban was made
 */

/**
 * `pending` lists the connections that were not gone in time.
 * @typedef {Ban & { disconnected: number, pending: string[] }} BanResult
 */

/** @param {LogoutOptions} options */
export function logoutBody({ issuedBefore, until }) {
  return { issued_before: time('issuedBefore', issuedBefore), until: time('until', until) };
}

/** @param {BanOptions} options */
export function banBody({ until, reason, timeoutMs }) {
  return { until: time('until', until), reason, timeout_ms: timeoutMs };
}

/**
 * JSON writes an invalid date and NaN as null, which would make a ban last for ever.
 * @param {string} name
 * @param {Date | string | null | undefined} value
 */
function time(name, value) {
  if (value === undefined || value === null || typeof value === 'string') return value;

  const text = value.toJSON?.();
  if (typeof text !== 'string') throw new TypeError(`${name}: expected a valid Date, or a time in RFC 3339`);
  return text;
}
