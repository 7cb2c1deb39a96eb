/** End of a registry that the application has dropped without `close`. */

/**
 * @import { Log } from './log.js'
 * @import { Session } from './session.js'
 * @import { StreamLink } from './stream-link.js'
 */

/** @typedef {{ session: Session, link: StreamLink, log: Log }} RegistryParts */

/** Interval at which a dropped registry is checked for sockets and open pushes. */
const CHECK_MS = 1000;

const finalizer = new FinalizationRegistry(closeWhenIdle);

/**
 * @param {object} registry
 * @param {RegistryParts} parts if a callback in them refers to the registry, it is never dropped
 */
export function closeWhenDropped(registry, parts) {
  finalizer.register(registry, parts, registry);
}

/**
 * Lets go of the parts of a closed registry.
 * @param {object} registry
 */
export function forgetClosed(registry) {
  finalizer.unregister(registry);
}

/** @param {RegistryParts} parts */
function closeWhenIdle(parts) {
  const { session, link, log } = parts;
  if (session.isClosed) return;

  if (session.sockets.size > 0 || link.status().queuedPushes > 0) {
    setTimeout(closeWhenIdle, CHECK_MS, parts).unref();
    return;
  }

  session.close();
  log.close();
  link.close().catch(log.error);
}
