package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/**
 * Result of a change of the topics of a user.
 *
 * @param connections number of the connections that have the change
 * @param unanswered gateways that may or may not have made the change
 */
public record SubscriptionResult(long connections, List<Refusal> refused, List<String> unanswered, long revision) {
    /** Cause for which the topics of a connection have not changed. */
    public record Refusal(String connection, String code, String message, boolean temporary) {
        static Refusal of(JsonNode body) {
            return new Refusal(Json.text(body, "connection"), Json.text(body, "code"), Json.text(body, "message"),
                    body.path("temporary").asBoolean());
        }
    }

    static SubscriptionResult of(JsonNode body) {
        return new SubscriptionResult(Json.required(body, "connections").asLong(),
                Json.list(body.path("refused"), Refusal::of), Json.texts(body.path("unanswered")),
                body.path("revision").asLong());
    }
}
