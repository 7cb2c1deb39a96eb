package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * Connection that has the place of a refused socket.
 *
 * @param url URL that its server has given its registry, or null
 * @param device name of its device, or null
 * @param live false if its session has ended, or if it waits for the place itself
 */
public record Owner(String connection, String gateway, String url, String device, long granted, boolean live) {
    static Owner of(JsonNode body) {
        return new Owner(Json.text(body, "connection"), Json.text(body, "gateway"), Json.text(body, "url"),
                Json.text(body, "device"), body.path("granted").asLong(), body.path("live").asBoolean());
    }
}
