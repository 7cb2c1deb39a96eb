package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.function.BiConsumer;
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

    /** Passes on the names and values for the headers of a request, or the fields of a frame. */
    void forEach(BiConsumer<String, String> field) {
        add(field, "traceparent", traceparent);
        add(field, "tracestate", tracestate);
    }

    /** Leaves out a value that no header can hold, because an invalid context fails no request. */
    private static void add(BiConsumer<String, String> field, String name, String value) {
        if (value != null && HEADER_VALUE.matcher(value).matches()) {
            field.accept(name, value);
        }
    }
}
