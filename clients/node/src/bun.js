/** Differences of Bun that concern streams and registries. */
import dns from 'node:dns/promises';
import { exposureMessage, isPublic } from './public-addresses.js';

const { Bun } = /** @type {any} */ (globalThis);

/** Levels of JSON that Bun writes within milliseconds. Node throws at a similar depth. */
const DEPTH_MAX = 4000;

/**
 * Loads the client of `ws`. Bun puts its own in that place, which always keeps the process alive,
 * and before 1.4.4 ignores `lookup`.
 * @param {readonly import('./endpoint.js').Endpoint[]} endpoints that the client will dial
 * @param {boolean} [needsUnref]
 * @returns {Promise<any>}
 */
export async function loadWebSocket(endpoints, needsUnref) {
  const ignoresLookup = Bun?.semver.satisfies(Bun.version, '<1.4.4');
  if (ignoresLookup || (Bun && needsUnref)) {
    try {
      const path = require.resolve('ws/package.json').replace(/package\.json$/, 'wrapper.mjs');
      return (await import(/* webpackIgnore: true */ /* @vite-ignore */ path)).default;
    } catch {
      // A bundle has only the client of Bun.
      if (ignoresLookup) await Promise.all(endpoints.filter(({ isPrivateOnly }) => isPrivateOnly).map(refusePublic));
    }
  }
  return (await import('ws')).default;
}

/**
 * Throws if a client that ignores `lookup` might dial a public address.
 * @param {{ host: string }} endpoint
 */
async function refusePublic({ host }) {
  const found = await dns.lookup(host, { all: true }).catch(() => []);
  const exposed = found.find(({ address }) => isPublic(address));
  if (exposed) throw new Error(exposureMessage(exposed.address));
}

/**
 * Error for a value with which `JSON.stringify` would block the process. Under Bun, its time grows
 * with the square of the depth.
 * @param {unknown} value
 */
export function depthError(value) {
  if (!Bun || !isDeeper(value, DEPTH_MAX)) return undefined;
  return new RangeError(`the data has more than ${DEPTH_MAX} levels`);
}

/**
 * `JSON.stringify` for a value of a sender or a client.
 * @param {unknown} value
 */
export function boundedJson(value) {
  const error = depthError(value);
  if (error) throw error;
  return JSON.stringify(value);
}

/**
 * @param {any} value
 * @param {number} levels
 * @returns {boolean}
 */
function isDeeper(value, levels) {
  if (typeof value !== 'object' || value === null || typeof value.toJSON === 'function') return false;
  if (levels === 0) return true;

  for (const item of Array.isArray(value) ? value : Object.values(value)) {
    if (isDeeper(item, levels - 1)) return true;
  }
  return false;
}
