package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;
import java.util.List;

/**
 * Ban of a user.
 *
 * @param until end of the ban, or null for none
 * @param reason text for the client, or null
 * @param revision revision at which the ban was made
 */
public record Ban(String user, Instant until, String reason, long revision) {
    /**
     * New ban, with the number of connections that it has closed.
     *
     * @param pending connections that were not gone in time
     */
    public record Result(Ban ban, long disconnected, List<String> pending) {
        static Result of(JsonNode body) {
            return new Result(Ban.of(body), body.path("disconnected").asLong(), Json.texts(body.path("pending")));
        }
    }

    static Ban of(JsonNode body) {
        return new Ban(Json.required(body, "user").asText(), Json.time(body, "until"), Json.text(body, "reason"),
                body.path("revision").asLong());
    }
}
