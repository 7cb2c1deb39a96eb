package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * Confirmations of an inbox.
 *
 * @param confirmed position up to which all messages are confirmed
 * @param unconfirmed number of retained messages after that position
 */
public record InboxState(String confirmed, long unconfirmed) {
    static InboxState of(JsonNode body) {
        return new InboxState(Json.required(body, "confirmed").asText(), body.path("unconfirmed").asLong());
    }
}
