package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;

/**
 * Revocation of the tokens of a user.
 *
 * @param issuedBefore time before which the refused tokens were issued
 * @param until time at which the cluster forgets the logout
 */
public record Logout(String user, Instant issuedBefore, Instant until, long revision) {
    static Logout of(JsonNode body) {
        return new Logout(Json.required(body, "user").asText(), Json.time(body, "issued_before"),
                Json.time(body, "until"), body.path("revision").asLong());
    }
}
