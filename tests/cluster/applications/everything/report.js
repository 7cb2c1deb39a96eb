/** Lines for the ledger of tests/deploy/everything.py, from the JavaScript client in any runtime. */

/**
 * A client has `connected` without a loss, or `began` anew and may lack earlier pushes.
 * @typedef {{ event: 'push', data: unknown } | { event: 'began' | 'connected' }
 *   | { event: 'fault', what: string }} Line
 */

/**
 * Connects a client to both topics, and reports all that happens to it.
 * @param {import('switchboard-client').Switchboard} client
 * @param {(line: Line) => void} report
 */
export function follow(client, report) {
  client.on('push', ({ data }) => report({ event: 'push', data }));
  client.on('connected', ({ missed }) => report({ event: missed ? 'began' : 'connected' }));
  client.on('gap', () => report({ event: 'fault', what: 'has a gap in its stored messages' }));
  client.on('disconnected', ({ code }) => report({ event: 'fault', what: `is disconnected with ${code}` }));

  client.subscribe('room:1');
  client.subscribe('stored');
  client.connect();
}
