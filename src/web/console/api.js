/** Requests to the API of the process that served this page, with the key of the user. */

const KEY = 'switchboard.key';
const APP = 'switchboard.app';

/** Longest wait for an answer that needs a majority of the directory nodes. */
const EXACT_WITHIN_MS = 2000;

/** Time for which exact reads are not tried again after one failed. */
const CACHED_FOR_MS = 10_000;

/**
 * Message of a process without the error numbers of its system, which repeat the words before them.
 *
 * @param {string} message
 */
export function withoutErrno(message) {
  return message.replace(/ \(os error \d+\)/g, '');
}

/** Error of a request, with the message of the API. */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status 0 without an answer
   * @param {string} code
   * @param {Record<string, unknown>} [body]
   */
  constructor(message, status, code, body = {}) {
    super(withoutErrno(message));
    this.status = status;
    this.code = code;
    this.body = body;
  }
}

/** Sends `refused` with the reason when the key is no longer valid. */
export const keyEvents = new EventTarget();

/** Key of the user, kept until the tab is closed. */
export const key = {
  get: () => sessionStorage.getItem(KEY) ?? '',
  /** @param {string} text */
  set: (text) => (text === '' ? sessionStorage.removeItem(KEY) : sessionStorage.setItem(KEY, text)),
};

/** Selected app, kept until the tab is closed; empty for the app of the key. */
export const app = {
  /** Whether the user can select among apps. */
  isChoice: false,
  get: () => sessionStorage.getItem(APP) ?? '',
  /** @param {string} id */
  set: (id) => (id === '' ? sessionStorage.removeItem(APP) : sessionStorage.setItem(APP, id)),
};

/** Paths whose answers don't depend on the selected app, and so not on its state. */
const OF_CLUSTER = /^v1\/(access|info|cluster|apps|message-store|openapi)|[?&]all_apps=true/;

/**
 * @param {string} path
 * @param {Record<string, string>} [more]
 */
function headers(path, more = {}) {
  const text = key.get();
  const id = OF_CLUSTER.test(path) ? '' : app.get();
  return { ...(text && { Authorization: `Bearer ${text}` }), ...(id && { 'Switchboard-App': id }), ...more };
}

/**
 * @typedef {object} Options
 * @property {AbortSignal} [signal]
 * @property {Record<string, string>} [accept] headers of the request
 * @property {unknown} [body]
 */

/**
 * Sends a request, and returns the response if it is a success.
 *
 * @param {string} method
 * @param {string} path without a slash at the start, because a proxy may add a prefix
 * @param {Options} [options]
 */
export async function send(method, path, { signal, accept, body } = {}) {
  const used = key.get();
  const text = body ? JSON.stringify(body) : null;
  const sent = { method, signal: signal ?? null, headers: headers(path, accept), body: text };
  const response = await fetch(path, { ...sent, credentials: 'same-origin', cache: 'no-store' }).catch((error) => {
    if (signal?.aborted) {
      throw error;
    }
    throw new ApiError('The process behind this page does not answer. Open the console of another one.', 0, 'silent');
  });
  if (response.ok) {
    return response;
  }

  const error = await errorOf(response);
  // Late answers to a former key must not disturb the form.
  if (response.status === 401 && used === key.get()) {
    keyEvents.dispatchEvent(new CustomEvent('refused', { detail: error.message }));
  }
  throw error;
}

/** @param {Response} response */
async function errorOf(response) {
  const body = await response.json().catch(() => ({}));
  const { message = `Status ${response.status} ${response.statusText}`, code = '' } = body.error ?? {};
  return new ApiError(message, response.status, code, body);
}

/**
 * Body of a `GET` request.
 *
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export async function get(path, signal) {
  const response = await send('GET', path, signal ? { signal } : {});
  return response.json();
}

/**
 * Parses JSON for display. Numbers keep all their digits in browsers that can preserve them.
 *
 * @param {string} text
 * @returns {any}
 */
export function parseExactly(text) {
  const { rawJSON } = /** @type {{ rawJSON?: (text: string) => unknown }} */ (JSON);
  /** @type {(key: string, value: unknown, context?: { source: string }) => unknown} */
  const keep = (_, value, context) =>
    typeof value === 'number' && rawJSON && context ? rawJSON(context.source) : value;
  return JSON.parse(text, keep);
}

/**
 * Answer from memory, with its age. It needs no majority and costs the cluster nothing.
 *
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ body: T, ageMs: number | null }>}
 */
export async function cached(path, signal) {
  const response = await send('GET', withQuery(path, 'consistency=cached'), signal ? { signal } : {});
  const age = response.headers.get('x-staleness-ms');
  return { body: await response.json(), ageMs: age === null ? null : Number(age) };
}

let exactAgainAt = 0;

/**
 * Exact answer, or without a majority the one from memory.
 *
 * @template T
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ body: T, isExact: boolean }>}
 */
export async function exact(path, signal) {
  if (Date.now() >= exactAgainAt) {
    try {
      return { body: await get(withQuery(path, `timeout_ms=${EXACT_WITHIN_MS}`), signal), isExact: true };
    } catch (error) {
      if (!(error instanceof ApiError) || ![503, 504].includes(error.status)) {
        throw error;
      }
      exactAgainAt = Date.now() + CACHED_FOR_MS;
    }
  }

  const { body } = await cached(path, signal);
  return { body: /** @type {T} */ (body), isExact: false };
}

/**
 * @param {string} path
 * @param {string} parameter
 */
function withQuery(path, parameter) {
  return `${path}${path.includes('?') ? '&' : '?'}${parameter}`;
}

/**
 * Sends a change, and returns its answer.
 *
 * @param {'POST' | 'PUT' | 'PATCH' | 'DELETE'} method
 * @param {string} path
 * @param {unknown} [body]
 * @returns {Promise<any>}
 */
export async function change(method, path, body) {
  const response = await send(method, path, body === undefined ? {} : { body });
  return response.status === 204 ? null : response.json();
}

/**
 * Path with encoded names: `` path`v1/users/${user}` ``.
 *
 * @param {TemplateStringsArray} parts
 * @param {...(string | number)} names
 */
export function path(parts, ...names) {
  return parts.map((part, index) => part + (index < names.length ? segment(String(names[index])) : '')).join('');
}

/**
 * Name as a part of a path. Browsers remove `.` and `..`, so the API takes these with a tab.
 *
 * @param {string} name
 */
function segment(name) {
  return encodeURIComponent(name === '.' || name === '..' ? `${name}\t` : name);
}
