/**
 * Spreading of the two chats over the gateways. A client stays at a gateway that works, so after
 * the first failure both would share one for ever.
 */

/** @import { Chat } from './chat.js' */
/** @import { Contents } from './live.js' */

/**
 * Whether both chats are connected, and stay where they are.
 * @param {Chat[]} chats
 * @param {Contents} contents
 */
export function areSettled(chats, contents) {
  const areKnown = chats.every(({ connection }) => connection && connection.revision <= contents.revision);
  return chats.length > 0 && areKnown && !areCrowded(chats, contents);
}

/**
 * Whether both chats are at one working gateway while another one takes clients.
 * @param {Chat[]} chats
 * @param {Contents} contents
 */
export function areCrowded(chats, { revision, sessions, ready }) {
  const [first, second] = chats.map((chat) => chat.connection);
  if (!first || first.gateway !== second?.gateway) return false;
  // An older reading may lack the failure that has brought them together.
  if (revision < Math.max(first.revision, second.revision)) return false;

  const open = sessions.filter(({ id, draining }) => !draining && ready.includes(id));
  return open.length > 1 && open.some(({ id }) => id === first.gateway);
}
