package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Objects;

/** Failure that a client has answered to a call. */
public final class HandlerException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String code;
    private final String json;

    /** Failure with a code of your own. */
    public HandlerException(String code, String message) {
        this(code, message, null);
    }

    /** Failure with further facts in {@code data}, which is any value with a JSON form. */
    public HandlerException(String code, String message, Object data) {
        super(message == null ? "" : message);
        this.code = Objects.requireNonNull(code, "code");
        this.json = Json.write(data);
    }

    /** Code of the handler, or one of the HTTP API, such as {@code no_handler}. */
    public String code() {
        return code;
    }

    /** Further facts, or a null node. */
    public JsonNode data() {
        return Json.readPayload(json);
    }

    /** Further facts as JSON text. */
    String json() {
        return json;
    }
}
