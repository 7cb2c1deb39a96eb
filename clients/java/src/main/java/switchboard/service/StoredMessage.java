package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import java.time.Instant;
import java.util.Base64;
import java.util.List;

/**
 * Message in the stream of a user or a topic.
 *
 * @param event name of the message, or null
 * @param data any JSON value, or a {@link BinaryNode} for a binary message
 * @param devices devices that get the message; empty: all
 */
public record StoredMessage(String id, String position, Instant at, String event, JsonNode data, List<String> devices) {
    static StoredMessage of(JsonNode body) {
        String base64 = Json.text(body, "data_b64");
        JsonNode data = base64 == null ? body.path("data") : BinaryNode.valueOf(Base64.getDecoder().decode(base64));
        return new StoredMessage(Json.required(body, "id").asText(), Json.required(body, "position").asText(),
                Json.time(body, "at"), Json.text(body, "event"), data, Json.texts(body.path("devices")));
    }
}
