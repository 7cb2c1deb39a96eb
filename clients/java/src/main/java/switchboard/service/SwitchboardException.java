package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.Map;
import java.util.Set;

/** Failure of a request to the cluster. */
public final class SwitchboardException extends RuntimeException {
    static final String UNAVAILABLE = "unavailable";
    static final String UNKNOWN = "unknown";

    private static final long serialVersionUID = 1;
    private static final int EXCERPT_BYTES_MAX = 200;

    /** Codes with which a process fails any request for now. */
    private static final Set<String> TRANSIENT_CODES = Set.of(UNAVAILABLE, "timeout", "rate_limited");

    /** Codes for the responses of a proxy. */
    private static final Map<Integer, String> FOREIGN_CODES =
            Map.of(401, "unauthorized", 403, "forbidden", 404, "not_found", 413, "too_large", 429, "rate_limited");

    private final String code;
    private final int status;
    private final Duration retryAfter;
    private final ObjectNode body;

    SwitchboardException(String code, String message) {
        this(code, message, 0, Duration.ZERO, Json.object());
    }

    private SwitchboardException(String code, String message, int status, Duration retryAfter, ObjectNode body) {
        // `offline` is a usual result of a push, and a stack trace would cost more than the push.
        super(message, null, true, !code.equals("offline"));
        this.code = code;
        this.status = status;
        this.retryAfter = retryAfter;
        this.body = body;
    }

    /** Failure of an attempt that has got no response. */
    static SwitchboardException unanswered(String why, boolean mayHaveApplied) {
        return new SwitchboardException(mayHaveApplied ? UNKNOWN : UNAVAILABLE, why);
    }

    /** Error in the format of the API. {@code changes} says whether the request has an effect. */
    static SwitchboardException of(int status, JsonNode body, boolean changes, Duration retryAfter) {
        JsonNode error = body.path("error");
        String code = error.path("code").asText();
        String applied = Json.text(error, "applied");
        boolean mayHaveApplied = applied == null ? changes && code.equals("timeout") : applied.equals(UNKNOWN);

        String own = code;
        if (mayHaveApplied) {
            own = UNKNOWN;
        } else if (TRANSIENT_CODES.contains(code)) {
            own = UNAVAILABLE;
        }

        ObjectNode object = body instanceof ObjectNode fields ? fields : Json.object();
        return new SwitchboardException(own, error.path("message").asText(), status, retryAfter, object);
    }

    static SwitchboardException of(int status, JsonNode body) {
        return of(status, body, true, Duration.ZERO);
    }

    /** Body of a refusal, or null if the text is not in the format of the API. */
    static JsonNode ownBody(String text) {
        try {
            JsonNode body = Json.read(text);
            return body.path("error").path("code").isTextual() ? body : null;
        } catch (IllegalArgumentException foreign) {
            return null;
        }
    }

    /** Body of a refusal in the format of the API, whoever has sent the response. */
    static JsonNode bodyOf(int status, String text) {
        JsonNode own = ownBody(text);
        if (own != null) {
            return own;
        }

        // A proxy that answers 5xx may have passed the request on.
        String code = FOREIGN_CODES.getOrDefault(status, status >= 500 ? "timeout" : "bad_request");
        String excerpt = Json.write(Names.truncated(text, EXCERPT_BYTES_MAX));
        ObjectNode body = Json.object();
        body.putObject("error").put("code", code)
                .put("message", "status " + status + ", not from Switchboard: " + excerpt);
        return body;
    }

    SwitchboardException reworded(String newCode, String message) {
        return new SwitchboardException(newCode, message, status, retryAfter, body);
    }

    /** Whether another attempt, at this process or another, can succeed. */
    boolean isTransient() {
        return code.equals(UNAVAILABLE) || code.equals(UNKNOWN);
    }

    /**
     * {@code unavailable}: the request had no effect, and may succeed later. {@code unknown}: it
     * may have taken effect. Otherwise the code with which the HTTP API refuses it.
     */
    public String code() {
        return code;
    }

    /** HTTP status of the refusal, or 0 without one. */
    public int status() {
        return status;
    }

    /** Pause that the cluster asks for, or zero. */
    public Duration retryAfter() {
        return retryAfter;
    }

    /** Body of the refusal, or an empty object. */
    public JsonNode body() {
        return body;
    }
}
