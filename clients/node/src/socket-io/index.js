/** Public names of `switchboard-service/socket.io`. */
import { NAMES } from '../options.js';
import { checkNames } from '../spelling.js';
import { SwitchboardAdapter } from './adapter.js';
import { adoptBase } from './base.js';
import { Hub } from './hub.js';
import { watchServer } from './lifetime.js';
import { warnOfPrefix } from './prefix.js';

export { Emitter } from './emitter.js';
export { SwitchboardAdapter };

/**
 * @import { Socket } from 'socket.io'
 * @import { RegisterOptions } from '../registry/registration.js'
 * @import { RegistrySettings } from '../registry/registry.js'
 */

/**
 * User of a socket, alone or with the options of its registration. Nothing: the socket has none.
 * @typedef {string | number | bigint | { toString(): string } | null | undefined | false} UserId
 * @typedef {UserId | (RegisterOptions & { user: UserId })} Identity
 */

/**
 * @typedef {object} OwnSettings
 * @property {(socket: Socket<any, any, any, any>) => Identity | Promise<Identity>} [user] names the
 *   user of a socket that has passed the middlewares
 * @property {string | readonly string[]} [targeted] patterns of the rooms whose emits go only to
 *   servers with members; `*` stands for any text
 * @property {number} [requestsTimeout] time for the answers of other servers in ms; default 5,000
 * @property {number} [joinWaitMs] longest wait of a client's packets for its join of a targeted
 *   room; default 200
 * @property {(socket: Socket<any, any, any, any>) => unknown} [onMissed] tells a client that it may
 *   have missed emits
 */

/**
 * @typedef {OwnSettings & Omit<RegistrySettings, 'onMessage'>} AdapterSettings
 * @typedef {import('./emitter.js').EmitterSettings} EmitterSettings
 * @typedef {import('./hub.js').AdapterStatus} AdapterStatus
 */

/**
 * Creates the argument of `io.adapter`. The server opens one session, which `io.close` ends.
 * @param {AdapterSettings} settings
 * @returns {(nsp: any) => SwitchboardAdapter}
 */
export function createAdapter(settings) {
  checkNames(settings, NAMES.adapter);
  if (!settings?.apis) throw new TypeError('apis: at least one URL is needed');

  /** @type {WeakMap<object, Hub>} */
  const hubs = new WeakMap();

  /** @param {any} server */
  function openHub(server) {
    const hub = new Hub(settings);
    if (!hubs.has(server)) watchServer(server, { onListen: () => revive(server), onClose: () => hubs.get(server)?.close() });
    hubs.set(server, hub);

    warnOfPrefix(settings.key, hub.internals.log.error);
    if (server.opts?.connectionStateRecovery) {
      hub.internals.log.error(new Error('connectionStateRecovery has no effect: this adapter restores no session'));
      // With this option, Socket.IO turns each `socket.emit` into a broadcast.
      server.opts = { ...server.opts, connectionStateRecovery: undefined };
    }
    return hub;
  }

  /**
   * Gives new adapters to a server that listens again after its close.
   * @param {any} server
   */
  function revive(server) {
    if (hubs.get(server)?.isClosing && server.adapter() === adapterOf) server.adapter(adapterOf);
  }

  /**
   * Socket.IO calls this function with `new`, and for the main namespace first.
   * @param {any} nsp
   */
  function adapterOf(nsp) {
    const hub = hubs.get(nsp.server);
    if (!hub) adoptBase(nsp);

    const needsHub = !hub || (hub.isClosing && nsp.name === '/');
    return new SwitchboardAdapter(nsp, needsHub ? openHub(nsp.server) : hub);
  }

  return adapterOf;
}
