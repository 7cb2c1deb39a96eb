/** Trace context of the pushes that a process sends, and of the messages and calls that it gets. */

/** Keys that all copies of the OpenTelemetry API share: of its globals, and of a context's span. */
const OPENTELEMETRY = Symbol.for('opentelemetry.js.api.1');
const SPAN = Symbol.for('OpenTelemetry Context Key SPAN');

/**
 * W3C Trace Context of the sender's request. It can be the carrier for OpenTelemetry's `extract`.
 * @typedef {{ traceparent: string, tracestate?: string }} Trace
 */

/**
 * Fields of a frame for the caller's span in OpenTelemetry, as JSON with a comma before each. The
 * instrumentation of `node:http` does not see a frame.
 */
export function activeTraceFields() {
  const span = /** @type {any} */ (globalThis)[OPENTELEMETRY]?.context?.active().getValue(SPAN)?.spanContext();
  if (!span) return '';

  const flags = (span.traceFlags & 0xff).toString(16).padStart(2, '0');
  const parent = `,"traceparent":${JSON.stringify(`00-${span.traceId}-${span.spanId}-${flags}`)}`;
  const state = span.traceState?.serialize();
  return state ? `${parent},"tracestate":${JSON.stringify(`${state}`.toWellFormed())}` : parent;
}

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
