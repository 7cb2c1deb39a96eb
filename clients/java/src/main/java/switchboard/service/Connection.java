package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;

/**
 * Connection in the directory.
 *
 * @param epoch revision at which the session of its gateway was granted
 * @param granted revision at which the connection was granted
 * @param device name of the device, or null
 * @param remote address of the client, or null
 */
public record Connection(String id, String user, String gateway, long epoch, long granted, String device,
        Instant connectedAt, String remote, JsonNode meta, long metaVersion) {
    static Connection of(JsonNode body, String user) {
        return new Connection(Json.text(body, "id"), user, Json.text(body, "gateway"), body.path("epoch").asLong(),
                body.path("granted").asLong(), Json.text(body, "device"),
                Instant.parse(body.path("connected_at").asText()),
                Json.text(body, "remote"), body.path("meta"), body.path("meta_version").asLong());
    }
}
