package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/**
 * Topics of a user.
 *
 * @param complete false if the user may have further topics, as on the processes in {@code unknown}
 */
public record UserTopics(List<Entry> topics, boolean complete, List<String> unknown, long revision) {
    /**
     * Topic of a user.
     *
     * @param connections subscribed connections of the user, and 0 during a grace period
     * @param member whether the directory has the user as a member, under a {@link MemberRule}
     */
    public record Entry(String topic, long connections, boolean member) { }

    static UserTopics of(JsonNode body) {
        List<Entry> topics = Json.list(Json.required(body, "topics"), one ->
                new Entry(Json.text(one, "topic"), one.path("connections").asLong(), one.path("member").asBoolean()));
        List<String> unknown = Json.texts(body.path("unknown"));

        // In an app without member rules, the response lacks this field.
        boolean complete = body.path("complete").asBoolean(true) && unknown.isEmpty();
        return new UserTopics(topics, complete, unknown, body.path("revision").asLong());
    }
}
