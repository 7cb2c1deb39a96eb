/** Errors of the library, and their origin in a response. */

/** Maximum length of a foreign response in a message, in characters. */
const EXCERPT_MAX = 200;

/** Codes with which a process fails any request for now. */
const TRANSIENT_CODES = ['unavailable', 'timeout', 'rate_limited'];

/** Codes for responses that are not from Switchboard, but from a proxy. */
const FOREIGN_CODES = new Map([
  [401, 'unauthorized'],
  [403, 'forbidden'],
  [404, 'not_found'],
  [413, 'too_large'],
  [429, 'rate_limited'],
]);

/** Bodies that stand for such a response. @type {WeakSet<object>} */
const foreignBodies = new WeakSet();

/** Failure of a request, or of the check of a signature. */
export class SwitchboardError extends Error {
  /** @override */
  name = 'SwitchboardError';

  /**
   * @param {string} code
   * @param {string} message
   * @param {{ status?: number, retryAfterMs?: number, body?: Record<string, any> }} [details]
   */
  constructor(code, message, { status, retryAfterMs, body = {} } = {}) {
    super(message);
    /**
     * `unavailable`: the request had no effect, and may succeed later. `unknown`: it may have taken
     * effect. `signature`: a webhook request is not genuine. Otherwise the code of the HTTP API.
     */
    this.code = code;
    /** HTTP status of a refusal. */
    this.status = status;
    /** Pause that the cluster asks for. */
    this.retryAfterMs = retryAfterMs;
    /** Body of a refusal. */
    this.body = body;
  }
}

/** Failure that a client has answered to a call. */
export class HandlerError extends Error {
  /** @override */
  name = 'HandlerError';

  /**
   * @param {string} code
   * @param {string} [message]
   * @param {unknown} [data]
   */
  constructor(code, message = '', data = undefined) {
    super(message);
    /** Code of the handler, or `failed`, `no_handler`, `too_large` or `invalid`. */
    this.code = code;
    /** Further facts: any JSON value. */
    this.data = data;
  }
}

/**
 * Error in the format of the API, from a response or from an item of a batch.
 * @param {any} body
 * @param {boolean} changes whether the request can have an effect
 * @param {{ status?: number, retryAfterMs?: number }} [head]
 */
export function errorOf(body, changes, head) {
  const { code, message, applied } = body.error;
  const mayHaveApplied = applied ? applied === 'unknown' : changes && code === 'timeout';
  const details = { ...head, body };

  if (mayHaveApplied) return new SwitchboardError('unknown', message, details);
  return new SwitchboardError(TRANSIENT_CODES.includes(code) ? 'unavailable' : code, message, details);
}

/**
 * Body of an error in the format of the API, whoever sent the response.
 * @param {number} status
 * @param {string} text
 */
export function errorBody(status, text) {
  try {
    const body = JSON.parse(text);
    if (typeof body.error.code === 'string') return body;
  } catch {
    // Not the format of the API.
  }

  // A proxy that answers 5xx may have passed the request on.
  const code = FOREIGN_CODES.get(status) ?? (status >= 500 ? 'timeout' : 'bad_request');
  const excerpt = JSON.stringify(text.slice(0, EXCERPT_MAX));
  const body = { error: { code, message: `status ${status}, not from Switchboard: ${excerpt}` } };
  foreignBodies.add(body);
  return body;
}

/**
 * Whether a response refuses the key or its app. A proxy may answer 404 during an outage.
 * @param {unknown} error
 */
export function refusesKey(error) {
  if (!(error instanceof SwitchboardError)) return false;
  return error.status === 401 || error.status === 403 || (error.status === 404 && !foreignBodies.has(error.body));
}

/**
 * Whether another attempt, at this process or another, can succeed.
 * @param {unknown} error
 * @returns {error is SwitchboardError & { code: 'unavailable' | 'unknown' }}
 */
export function isTransient(error) {
  return error instanceof SwitchboardError && (error.code === 'unavailable' || error.code === 'unknown');
}
