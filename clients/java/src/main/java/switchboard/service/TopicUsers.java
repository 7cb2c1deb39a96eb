package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/**
 * Members of a topic.
 *
 * @param complete false if the processes in {@code unknown} may have further members
 * @param revision position after which a watch continues the list
 */
public record TopicUsers(String topic, List<String> users, boolean complete, List<String> unknown, long revision) {
    static TopicUsers of(JsonNode page) {
        return new TopicUsers(Json.text(page, "topic"), Json.texts(Json.required(page, "users")),
                page.path("complete").asBoolean(), Json.texts(page.path("unknown")), page.path("revision").asLong());
    }

    static TopicUsers merged(List<TopicUsers> pages) {
        TopicUsers first = pages.get(0);
        List<String> users = pages.stream().flatMap(page -> page.users.stream()).toList();
        List<String> unknown = pages.stream().flatMap(page -> page.unknown.stream()).distinct().toList();
        boolean complete = pages.stream().allMatch(TopicUsers::complete);
        return new TopicUsers(first.topic, users, complete, unknown, first.revision);
    }
}
