/**
 * State and room of the message store.
 *
 * @typedef {import('./bodies.js').MessageStoreReport} Store
 */
import { reachesCluster } from './access.js';
import { cached } from './api.js';
import { size } from './format.js';
import { REFRESH_MS, repeat } from './live.js';
import { mark } from './marks.js';

/** @type {Record<import('./bodies.js').StoreState, import('./health.js').Level>} */
const LEVELS = { ready: 'good', full: 'bad', unavailable: 'bad', unknown: 'warn' };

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

  const { state = 'unknown', engine, in_use: isInUse } = store;
  const place = `The message store is ${engine === 'redis' ? 'Redis' : 'on every directory node'}.`;
  const used = room(store);
  const end = `${used && `, with ${used}`}.${isInUse === false ? ' No rule needs it.' : ''}`;
  return [place, ' State: ', mark(LEVELS[state], state), end];
}

/** @param {Store} store */
function room({ bytes, bytes_max: max }) {
  if (bytes === undefined) {
    return '';
  }
  return max === undefined ? `${size(bytes)} used and no limit` : `${size(bytes)} of ${size(max)} used`;
}
