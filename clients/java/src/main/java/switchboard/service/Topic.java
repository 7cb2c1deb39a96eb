package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/**
 * Number of the subscribers of a topic.
 *
 * @param atLeast whether there may be more subscribers
 */
public record Topic(String topic, long connections, List<String> gateways, boolean atLeast, long revision) {
    /** Subscriber of a topic. */
    public record Member(String user, String connection) {
        static Member of(JsonNode body) {
            return new Member(Json.text(body, "user"), Json.text(body, "connection"));
        }
    }

    /**
     * Subscribers of a topic.
     *
     * @param unknown gateways that have subscribers and can't name them
     * @param revision revision of the first page
     */
    public record Members(List<Member> members, List<String> unknown, long revision) {
        static Members of(List<JsonNode> pages) {
            List<Member> members = pages.stream()
                    .flatMap(page -> Json.list(Json.required(page, "members"), Member::of).stream())
                    .toList();
            List<String> unknown =
                    pages.stream().flatMap(page -> Json.texts(page.path("unknown")).stream()).distinct().toList();
            return new Members(members, unknown, pages.get(0).path("revision").asLong());
        }
    }
}
