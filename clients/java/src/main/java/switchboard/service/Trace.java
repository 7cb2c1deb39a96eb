package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * W3C trace context of a push or a call.
 *
 * @param tracestate entries of vendors, or null
 */
public record Trace(String traceparent, String tracestate) {
    /** Context of a frame, or null. */
    static Trace of(JsonNode frame) {
        String parent = Json.text(frame, "traceparent");
        return parent == null ? null : new Trace(parent, Json.text(frame, "tracestate"));
    }
}
