/**
 * State and room of the message store, as a sentence and as findings.
 *
 * @typedef {import('./bodies.js').MessageStore} Store
 * @typedef {import('./health.js').Finding} Finding
 */
import { reachesCluster } from './access.js';
import { cached } from './api.js';
import { sentence, size } from './format.js';
import { repeat } from './live.js';
import { mark } from './marks.js';

const REFRESH_MS = 2000;

/** Used part of the room from which the store is nearly full, as in the alert. */
const NEARLY_FULL = 0.85;

/** Headline while the store refuses messages. */
export const STORED_PUSHES_FAIL = 'Stored pushes fail';

const MAY_FAIL = 'Stored pushes may fail';

/** @type {Record<import('./bodies.js').StoreState, Omit<Finding, 'text'>>} */
const STATES = {
  ready: { level: 'good', title: 'is ready' },
  paused: { level: 'warn', title: 'is paused', effect: 'Stored pushes wait' },
  full: { level: 'bad', title: 'is full', effect: STORED_PUSHES_FAIL },
  unavailable: { level: 'bad', title: 'is unavailable', effect: STORED_PUSHES_FAIL },
  unknown: { level: 'warn', title: 'does not report its state', effect: MAY_FAIL },
};

/**
 * Reports the store, or the reason why it can't be read, until the page is left. A key of an app
 * may not read it, and gets no report.
 *
 * @param {AbortSignal} signal
 * @param {(store: Store | Error) => void} report
 */
export function followStore(signal, report) {
  if (reachesCluster()) {
    void repeat(REFRESH_MS, signal, async () => {
      const store = await cached('v1/message-store', signal).then(
        ({ body }) => body,
        (error) => error,
      );
      if (!signal.aborted) {
        report(store);
      }
    });
  }
}

/**
 * Place, state and room of the store.
 *
 * @param {Store | Error} store
 */
export function storeFacts(store) {
  if (store instanceof Error) {
    return mark('warn', 'The state of the message store is not known.');
  }
  if (store.engine === null) {
    return 'The first rule chooses the message store.';
  }

  const { state = 'unknown', node, in_use: isInUse } = store;
  const place = node === null ? 'The message store is Redis.' : `The message store is on directory node ${node}.`;
  const used = room(store);
  const end = `${used && `, with ${used}`}.${isInUse === false ? ' No rule needs it.' : ''}`;
  return [place, ' State: ', mark(STATES[state].level, state), end];
}

/** @param {Store} store */
function room({ bytes, bytes_max: max }) {
  if (bytes === undefined) {
    return '';
  }
  return max === undefined ? `${size(bytes)} used and no limit` : `${size(bytes)} of ${size(max)} used`;
}

/**
 * Findings about the store. One that no rule needs has none.
 *
 * @param {Store | Error | null} store `null` if it was not read
 * @returns {Finding[]}
 */
export function ofStore(store) {
  if (store instanceof Error) {
    const title = 'The state of the message store is not known';
    return [{ level: 'warn', effect: MAY_FAIL, title, text: sentence(store.message) }];
  }
  if (store === null || store.engine === null || store.in_use === false) {
    return [];
  }

  const { state = 'unknown', node, message = '', bytes = 0, bytes_max: max = Infinity } = store;
  const name = `The message store ${node === null ? 'in Redis' : `on node ${node}`}`;
  if (state !== 'ready') {
    return [{ ...STATES[state], title: `${name} ${STATES[state].title}`, text: sentence(message) }];
  }

  const remedy = 'Give it more room, or lower the limits of the message rules.';
  const text = `The store has ${room(store)}.`;
  return bytes > NEARLY_FULL * max ? [{ level: 'warn', title: `${name} is nearly full`, text, remedy }] : [];
}

/**
 * Directory node whose failure stops stored pushes.
 *
 * @param {Store | Error | null} store
 */
export function nodeOfStore(store) {
  return store === null || store instanceof Error || store.in_use === false ? null : store.node;
}

/**
 * Whether the process behind this page gets no answer from the store.
 *
 * @param {Store | Error | null} store
 */
export function isStoreDown(store) {
  return store !== null && !(store instanceof Error) && (store.state === 'unavailable' || store.state === 'unknown');
}
