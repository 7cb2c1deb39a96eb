package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/**
 * Topics of a member rule that have members, in order.
 *
 * @param complete false if further topics may have members, as on the processes in {@code unknown}
 * @param unknown processes that have not reported their members
 * @param revision position after which a watch continues the list
 */
public record RuleTopics(String rule, List<String> topics, boolean complete, List<String> unknown, long revision) {
    static RuleTopics of(List<JsonNode> pages) {
        JsonNode first = pages.get(0);
        List<String> topics =
                pages.stream().flatMap(page -> Json.texts(Json.required(page, "topics")).stream()).toList();
        List<String> unknown =
                pages.stream().flatMap(page -> Json.texts(page.path("unknown")).stream()).distinct().toList();
        boolean complete = pages.stream().allMatch(page -> page.path("complete").asBoolean());
        return new RuleTopics(Json.text(first, "rule"), topics, complete, unknown, first.path("revision").asLong());
    }
}
