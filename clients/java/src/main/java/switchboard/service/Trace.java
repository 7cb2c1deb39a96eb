package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.http.HttpRequest;
import java.util.regex.Pattern;

/**
 * W3C trace context of a push or a call.
 *
 * @param tracestate entries of vendors, or null
 */
public record Trace(String traceparent, String tracestate) {
    private static final Pattern HEADER_VALUE = Pattern.compile("[ -~]{1,4096}");

    /** Context of a frame, or null. */
    static Trace of(JsonNode frame) {
        String parent = Json.text(frame, "traceparent");
        return parent == null ? null : new Trace(parent, Json.text(frame, "tracestate"));
    }

    void addTo(HttpRequest.Builder request) {
        add(request, "traceparent", traceparent);
        add(request, "tracestate", tracestate);
    }

    /** Leaves out a value that no header can hold, because an invalid context fails no request. */
    private static void add(HttpRequest.Builder request, String name, String value) {
        if (value != null && HEADER_VALUE.matcher(value).matches()) {
            request.header(name, value);
        }
    }
}
