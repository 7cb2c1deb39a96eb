package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/** Topics that the member rules cover, as far as one session knows them. */
final class Coverage {
    /** Topic that serves the cluster itself. */
    private static final String GOIM_CLIENTS = "goim-clients";

    private List<TopicPattern> patterns = List.of();
    private long version;
    private boolean isStale;

    /**
     * Reads the field {@code member_rules} of a response, which may be missing. Only later rules
     * count, because a new carrier may lag.
     *
     * @return whether the rules have changed
     */
    boolean adopt(JsonNode rules) {
        boolean isLater = rules.path("version").asLong() > version;
        isStale = isLater && !rules.hasNonNull("topics");
        if (!isLater || isStale) {
            return false;
        }

        version = rules.path("version").asLong();
        patterns = Json.list(rules.path("topics"), text -> TopicPattern.of(text.asText()));
        return true;
    }

    /** Version of the rules, and 0 before the first ones. */
    long version() {
        return version;
    }

    /** Whether the latest response has named later rules without their patterns. */
    boolean isStale() {
        return isStale;
    }

    boolean covers(String topic) {
        return !patterns.isEmpty() && !topic.equals(GOIM_CLIENTS)
                && patterns.stream().anyMatch(pattern -> pattern.matches(topic));
    }
}
