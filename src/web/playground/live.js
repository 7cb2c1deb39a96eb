/**
 * Live view of the cluster, and requests to `switchboard dev`. All moments are milliseconds since
 * 1970 by the clock of that process. Items of different types arrive in any order.
 *
 * @typedef {object} Process
 * @property {string} id
 * @property {string} api address of its API and console
 * @property {string | null} clients address for clients, if it is a gateway
 * @property {'running' | 'frozen' | 'ended'} state
 * @property {number | null} pid
 * @property {boolean} is_ready
 *
 * @typedef {object} Processes
 * @property {'processes'} type
 * @property {number} asked start of the look
 * @property {number} at end of the look
 * @property {number} lease_ms
 * @property {Process[]} nodes
 * @property {Process[]} gateways
 * @property {string | null} leader
 * @property {number | null} term
 *
 * @typedef {object} Session
 * @property {string} id
 * @property {boolean} draining
 * @property {number | null} lease_remaining_ms `null` while there is no leader
 *
 * @typedef {object} Contents
 * @property {number} revision
 * @property {Session[]} sessions
 * @property {string[]} ready gateways that were ready after this revision
 * @property {{ id: string, user: string, gateway: string }[]} connections
 * @property {boolean} has_more whether the list of connections is incomplete
 *
 * @typedef {object} Reading linearizable read of the directory
 * @property {'directory'} type
 * @property {number} asked
 * @property {number} at
 * @property {Contents | null} contents `null` if no majority has answered
 * @property {{ user: string, status: number, online: boolean | null, revision: number | null }} lookup
 *
 * @typedef {'nodes' | 'gateways'} Role
 * @typedef {'kill' | 'freeze' | 'drain' | 'start'} ActionName
 *
 * @typedef {object} Action
 * @property {'action'} type
 * @property {number} at
 * @property {Role} role
 * @property {string} id
 * @property {ActionName} action
 * @property {Process['state']} was state of the process before the action
 * @property {number} nodes
 * @property {number} nodes_running after the action
 *
 * @typedef {object} Change
 * @property {'connection.opened' | 'connection.closed' | 'gateway.up' | 'gateway.down'} type
 * @property {number} at
 * @property {number} revision
 * @property {string} gateway
 * @property {string | null} user
 * @property {string | null} connection
 * @property {string | null} reason
 *
 * @typedef {Processes | Reading | Action | Change} Item
 *
 * @typedef {object} Delivery
 * @property {number} asked
 * @property {number} at
 * @property {object} answer answer of the API to the push
 * @property {'delivered' | 'partial' | 'failed' | 'accepted'} [answer.outcome]
 * @property {{ gateway: string, status: string }[]} [answer.results]
 * @property {boolean} [answer.stale]
 * @property {{ code: string, message: string }} [answer.error]
 * @property {number} [answer.as_of_revision]
 */

/** Device of this page's clients. Other open pages have the same users. */
export const DEVICE = `page-${Math.random().toString(36).slice(2, 8)}`;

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
 * Presses a button of a process.
 * @param {Role} role
 * @param {string} id
 * @param {ActionName} action
 */
export async function act(role, id, action) {
  await post(`/${role}/${encodeURIComponent(id)}/${action}`, {});
}

/**
 * Lets the service behind the chat push a message to a user of this page.
 * @param {string} to
 * @param {{ text: string } | { number: number }} data
 * @returns {Promise<Delivery>}
 */
export async function send(to, data) {
  const response = await post('/messages', { to, device: DEVICE, data });
  /** @type {unknown} */
  const delivery = await response.json();
  return /** @type {Delivery} */ (delivery);
}

/**
 * Gateways through which the receiver has acknowledged a message.
 * @param {Delivery} delivery
 */
export function confirmedBy({ answer }) {
  return (answer.results ?? []).filter(({ status }) => status === 'acked').map(({ gateway }) => gateway);
}
