package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;
import java.util.List;

/**
 * State of a user.
 *
 * @param lastSeen end of the last connection while that event is retained, or null
 */
public record User(String user, boolean online, List<Connection> connections, Instant lastSeen, long revision) {
    static User of(String user, JsonNode body, long revision) {
        String lastSeen = Json.text(body, "last_seen");
        return new User(user, Json.required(body, "online").asBoolean(),
                Json.list(body.path("connections"), one -> Connection.of(one, user)),
                lastSeen == null ? null : Instant.parse(lastSeen), revision);
    }
}
