package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Objects;

/**
 * Patterns of the topics whose members the directory tracks. Immutable: each option returns a copy.
 *
 * @param topics null keeps those of an existing rule
 * @param grace time for which a user stays a member without a subscription; null keeps that of an
 *     existing rule, and is 1.5 s for a new one
 */
public record MemberRule(String name, List<String> topics, Duration grace) {
    private static final long GRACE_MS_MAX = 300_000;

    /** Copies the list. */
    public MemberRule {
        Objects.requireNonNull(name, "name");
        topics = topics == null ? null : List.copyOf(topics);
    }

    /** Rule that names nothing else. A new one still needs a pattern. */
    public static MemberRule named(String name) {
        return new MemberRule(name, null, null);
    }

    /** Patterns of the topics. */
    public MemberRule forTopics(String... patterns) {
        return new MemberRule(name, List.of(patterns), grace);
    }

    /** Grace period, up to 5 minutes. */
    public MemberRule grace(Duration time) {
        return new MemberRule(name, topics, time);
    }

    ObjectNode body() {
        ObjectNode body = Json.object();
        if (topics != null) {
            body.set("topics", Json.array(topics));
        }
        return grace == null ? body : body.put("grace_ms", Names.millis("grace", grace, 0, GRACE_MS_MAX));
    }

    static MemberRule of(JsonNode body) {
        return new MemberRule(Json.required(body, "name").asText(), Json.texts(body.path("topics")),
                Duration.ofMillis(body.path("grace_ms").asLong()));
    }
}
