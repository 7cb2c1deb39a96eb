/**
 * Live view of the cluster, and requests to `switchboard dev`.
 *
 * @typedef {object} Session
 * @property {boolean} draining
 * @property {number} connections
 * @property {number | null} lease_remaining_ms `null` while there is no leader
 *
 * @typedef {object} Gateway
 * @property {string} id
 * @property {string} url address for clients
 * @property {'running' | 'frozen' | 'ended'} state state of the process
 * @property {number | null} pid
 * @property {boolean} accepts whether it accepts clients
 * @property {Session | null} session session in the directory
 *
 * @typedef {object} Connection
 * @property {string} id
 * @property {string} user
 * @property {string} gateway
 *
 * @typedef {object} State
 * @property {'state'} type
 * @property {number} at moment in milliseconds, on the time scale of all items
 * @property {number} revision
 * @property {number} lease_ms
 * @property {Gateway[]} gateways
 * @property {Connection[]} connections
 * @property {boolean} has_more whether the list of connections is incomplete
 *
 * @typedef {'kill' | 'freeze' | 'drain' | 'start'} ActionName
 *
 * @typedef {object} Action
 * @property {'action'} type
 * @property {number} at
 * @property {ActionName} action
 * @property {string} gateway
 * @property {Connection[]} connections connections that the gateway had before
 *
 * @typedef {object} Change
 * @property {'connection.opened' | 'connection.closed' | 'gateway.up' | 'gateway.down' | 'gateway.draining' | 'gateway.undrained'} type
 * @property {number} at
 * @property {number} revision
 * @property {string} gateway
 * @property {string | null} user
 * @property {string | null} connection
 * @property {string | null} reason
 *
 * @typedef {{ type: 'trouble', why: string }} Trouble
 * @typedef {State | Action | Change | Trouble} Item
 *
 * @typedef {object} Delivery
 * @property {'delivered' | 'partial' | 'failed' | 'offline' | 'unknown'} outcome
 * @property {string[]} gateways gateways of the receiver
 * @property {number} [revision]
 * @property {string} [why] reason of an unknown outcome
 * @property {number} ms
 */

/**
 * Follows the cluster.
 * @param {(item: Item) => void} show
 * @param {() => void} lost called while `switchboard dev` does not answer
 */
export function follow(show, lost) {
  const stream = new EventSource('/live');
  stream.onmessage = ({ data }) => {
    /** @type {unknown} */
    const item = JSON.parse(String(data));
    show(/** @type {Item} */ (item));
  };
  stream.onerror = lost;
}

/**
 * @param {string} path
 * @param {object} body
 */
async function post(path, body) {
  const headers = { 'Content-Type': 'application/json' };
  const response = await fetch(path, { method: 'POST', headers, body: JSON.stringify(body) });
  if (response.ok) return response;
  /** @type {unknown} */
  const answer = await response.json();
  throw new Error(/** @type {{ error: string }} */ (answer).error);
}

/**
 * Presses a button of a gateway.
 * @param {string} gateway
 * @param {ActionName} action
 */
export async function act(gateway, action) {
  await post(`/gateways/${encodeURIComponent(gateway)}/${action}`, {});
}

/**
 * Lets the service behind the chat push a message to a user.
 * @param {{ from: string, to: string, text: string, number: number }} message
 * @returns {Promise<Delivery>}
 */
export async function send(message) {
  const response = await post('/messages', message);
  /** @type {unknown} */
  const delivery = await response.json();
  return /** @type {Delivery} */ (delivery);
}
