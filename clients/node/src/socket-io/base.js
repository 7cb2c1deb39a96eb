/**
 * Base class of the adapter, which comes from the application's own Socket.IO. Each version needs
 * its own `socket.io-adapter`, and an import may find another copy of that package, or none.
 */
import { EventEmitter } from 'node:events';

class Placeholder extends EventEmitter {}

export const Adapter = /** @type {typeof import('socket.io-adapter').Adapter} */ (/** @type {unknown} */ (Placeholder));

/**
 * Derives `Adapter` from the default adapter of a server. Throws for an unsupported version.
 * @param {any} nsp
 */
export function adoptBase(nsp) {
  if (typeof nsp.fetchSockets !== 'function') {
    throw new Error('the adapter of Switchboard needs Socket.IO 4.0.0 or later, and this server has an older one');
  }

  const Default = defaultAdapterOf(nsp.server);
  if (Object.getPrototypeOf(Adapter) === EventEmitter) {
    Object.setPrototypeOf(Adapter, Default);
    Object.setPrototypeOf(Adapter.prototype, Default.prototype);
  } else if ('broadcastWithAck' in Default.prototype !== 'broadcastWithAck' in Adapter.prototype) {
    throw new Error("the adapter of Switchboard can't serve Socket.IO before 4.5 beside a later one in one process");
  }
}

/** @param {object} server */
function defaultAdapterOf(server) {
  // The constructor of an application's subclass could have effects.
  let prototype = Object.getPrototypeOf(server);
  while ('adapter' in Object.getPrototypeOf(prototype)) prototype = Object.getPrototypeOf(prototype);

  const Server = prototype.constructor;
  if (Server.prototype === prototype) return new Server().adapter();

  // Under Bun, Socket.IO overwrites its `constructor`, and every module has `require`. Inside a
  // `try`, bundlers accept a missing package.
  try {
    return require('socket.io-adapter').Adapter;
  } catch (cause) {
    throw new Error('the adapter of Switchboard needs the `socket.io-adapter` of your Socket.IO; install it', { cause });
  }
}
