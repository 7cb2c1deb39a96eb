/** Data that stays current: repeated reads and the stream of changes. Both rest in a hidden tab. */
import { ApiError, send, withoutErrno } from './api.js';

/** @typedef {import('./bodies.js').Event} Change */

/** Pause after a slow read, as a multiple of its duration. So a busy process is asked less often. */
const REST = 3;

/** Longest pause. Faults must not stay unseen because they make reads slow. */
const REST_MS_MAX = 10_000;

/** Time between two reads. The stream of changes has no subscriptions, bans, rules or stalls. */
export const REFRESH_MS = 2000;

const RETRY_MS = { first: 500, most: 15_000 };

/**
 * Waits for some time, or until the page is left.
 *
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function pause(ms, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(done, signal.aborted ? 0 : ms);
    signal.addEventListener('abort', done, { once: true });
    function done() {
      clearTimeout(timer);
      signal.removeEventListener('abort', done);
      resolve();
    }
  });
}

/**
 * Waits until the tab is visible, or the page is left.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function visible(signal) {
  while (document.hidden && !signal.aborted) {
    await new Promise((resolve) => {
      const once = { once: true };
      document.addEventListener('visibilitychange', resolve, once);
      signal.addEventListener('abort', resolve, once);
    });
  }
}

/** Ends the pauses of all repeated tasks. */
let waking = new AbortController();

/** Lets all repeated tasks run again at once, after an action of the user. */
export function refreshNow() {
  const former = waking;
  waking = new AbortController();
  former.abort();
}

/**
 * Repeats a task until the page is left.
 *
 * @param {number} ms time between two runs
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} task reports its errors itself
 */
export async function repeat(ms, signal, task) {
  while (!signal.aborted) {
    const began = performance.now();
    const woken = waking.signal;
    await task();

    const rest = Math.min(REST * (performance.now() - began), REST_MS_MAX);
    await pause(Math.max(ms, rest), AbortSignal.any([signal, woken]));
    await visible(signal);
  }
}

/**
 * @typedef {object} Reader
 * @property {(change: Change) => void} onChange also gets `progress`
 * @property {(oldest: number) => void} [onGap] earlier changes are no longer retained
 * @property {(problem: string | null) => void} [onState] reason why nothing arrives now, or `null`
 */

/**
 * Follows the changes until the page is left. After an interruption it goes on behind the last one.
 *
 * @param {Record<string, string>} filter parameters of `GET /v1/watch`
 * @param {AbortSignal} signal
 * @param {Reader} reader
 * @returns {Promise<Record<string, string>>} parameters with which a later call goes on
 */
export async function follow(filter, signal, reader) {
  const query = new URLSearchParams(filter);
  let delay = RETRY_MS.first;

  while (!signal.aborted) {
    await visible(signal);
    try {
      for await (const { id, event, data } of events(`v1/watch?${query}`, untilHidden(signal))) {
        signal.throwIfAborted();
        delay = RETRY_MS.first;
        if (id !== '') {
          query.set('from_revision', id);
        }
        report(event, JSON.parse(data), reader);
      }
    } catch (error) {
      if (signal.aborted) {
        break;
      }
      if (error instanceof ApiError) {
        reader.onState?.(error.message);
        if ([400, 401, 403].includes(error.status)) {
          break;
        }
      }
    }

    await pause(delay * (0.5 + Math.random()), signal);
    delay = Math.min(2 * delay, RETRY_MS.most);
  }
  return Object.fromEntries(query);
}

/**
 * @param {string} event
 * @param {any} body
 * @param {Reader} reader
 */
function report(event, body, reader) {
  if (event !== 'error') {
    reader.onState?.(null);
    reader.onChange(body);
  } else if (body.error.code === 'compacted') {
    reader.onGap?.(body.oldest_revision);
  } else {
    reader.onState?.(withoutErrno(body.error.message));
  }
}

/**
 * Signal that also ends when the tab is hidden.
 *
 * @param {AbortSignal} signal
 */
function untilHidden(signal) {
  const hidden = new AbortController();
  const look = () => {
    if (document.hidden) {
      hidden.abort();
    }
  };
  document.addEventListener('visibilitychange', look, { signal: AbortSignal.any([signal, hidden.signal]) });
  return AbortSignal.any([signal, hidden.signal]);
}

/**
 * Server-sent events. `EventSource` can't send the key.
 *
 * @param {string} path
 * @param {AbortSignal} signal
 */
async function* events(path, signal) {
  const response = await send('GET', path, { signal, accept: { Accept: 'text/event-stream' } });
  const body = response.body?.pipeThrough(new TextDecoderStream()) ?? new ReadableStream();
  const reader = body.getReader();

  let rest = '';
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      const blocks = (rest + part.value).split('\n\n');
      rest = blocks.pop() ?? '';
      yield* blocks.map(eventOf).filter(({ data }) => data !== '');
    }
  } finally {
    reader.cancel().catch(() => null);
  }
}

/** @param {string} block */
function eventOf(block) {
  const fields = new Map(block.split('\n').map(fieldOf));
  return { id: fields.get('id') ?? '', event: fields.get('event') ?? '', data: fields.get('data') ?? '' };
}

/**
 * @param {string} line
 * @returns {[string, string]}
 */
function fieldOf(line) {
  const colon = line.indexOf(':');
  return [line.slice(0, colon), line.slice(colon + 1).trimStart()];
}
