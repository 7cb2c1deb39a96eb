/** Timeout for an answer from the network. */

const STEP_MS = 100;

/**
 * Calls a function after the event loop has run for some time. A blocked loop counts as one step,
 * so a process that wakes reads its sockets before it blames the peer.
 * @param {number} ms
 * @param {() => void} expire
 * @returns {() => void} cancels the timeout
 */
export function setLoopTimeout(ms, expire) {
  let leftMs = ms;
  const timer = setInterval(() => {
    leftMs -= STEP_MS;
    if (leftMs > 0) return;

    clearInterval(timer);
    expire();
  }, STEP_MS);
  return () => clearInterval(timer);
}
