package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.List;

/**
 * Result of a read of stored messages.
 *
 * @param messages oldest first
 * @param position {@code since} of the next read, or its {@code before} if this read had one
 * @param more whether the stream goes on beyond the position
 * @param recovered false if messages between the start and the position are missing
 * @param confirmed position up to which all messages of an inbox are confirmed; null for a topic
 * @param unconfirmed number of retained messages of an inbox after {@code confirmed}
 */
public record Messages(List<StoredMessage> messages, String position, boolean more, boolean recovered,
        String confirmed, long unconfirmed) {
    /** State of a read before its first page. */
    static final Messages NONE = new Messages(List.of(), null, true, true, null, 0);

    static Messages of(JsonNode page) {
        return new Messages(Json.list(Json.required(page, "messages"), StoredMessage::of),
                Json.required(page, "position").asText(), page.path("more").asBoolean(),
                page.path("recovered").asBoolean(), Json.text(page, "confirmed"), page.path("unconfirmed").asLong());
    }

    Messages joined(Messages page, boolean isOlder) {
        List<StoredMessage> all = new ArrayList<>(messages);
        all.addAll(isOlder ? 0 : all.size(), page.messages);
        return new Messages(List.copyOf(all), page.position, page.more, recovered && page.recovered, page.confirmed,
                page.unconfirmed);
    }
}
