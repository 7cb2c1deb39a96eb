/** Trace context of the messages and calls that a process gets. */

/**
 * W3C Trace Context of the sender's request. It can be the carrier for OpenTelemetry's `extract`.
 * @typedef {{ traceparent: string, tracestate?: string }} Trace
 */

/**
 * @param {Record<string, unknown>} frame
 * @returns {Trace | undefined}
 */
export function traceOf({ traceparent, tracestate }) {
  if (typeof traceparent !== 'string') return undefined;
  return typeof tracestate === 'string' ? { traceparent, tracestate } : { traceparent };
}

/**
 * Adds the property `trace`. It is not enumerable, because servers write whole messages to their
 * clients, which should not see it.
 * @template {object} T
 * @param {T} delivery
 * @param {Trace | undefined} trace
 * @returns {T}
 */
export function withTrace(delivery, trace) {
  return trace ? Object.defineProperty(delivery, 'trace', { value: trace, writable: true }) : delivery;
}
