package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Objects;

/**
 * Patterns of the topics and users whose messages are stored, and the limits for each of them. An
 * existing rule keeps its value for a list or a limit of null. Immutable: each option returns a
 * copy.
 *
 * @param count maximum number of messages; default 1,000
 * @param age maximum age of a message, rounded up to seconds; default 1 day
 * @param bytes maximum size of the messages; default 1 MiB
 * @param unconfirmedAfter delay of {@link WatchEvent#INBOX_UNCONFIRMED}, rounded up to seconds and
 *     below the age. Zero turns the event off; a rule without the event is read with null
 */
public record MessageRule(String name, List<String> topics, List<String> users, Long count, Duration age, Long bytes,
        Duration unconfirmedAfter) {
    /** Copies the lists. */
    public MessageRule {
        Objects.requireNonNull(name, "name");
        topics = topics == null ? null : List.copyOf(topics);
        users = users == null ? null : List.copyOf(users);
    }

    /** Rule that leaves the delay of {@link WatchEvent#INBOX_UNCONFIRMED} as it is. */
    public MessageRule(String name, List<String> topics, List<String> users, Long count, Duration age, Long bytes) {
        this(name, topics, users, count, age, bytes, null);
    }

    /** Rule that names nothing else. A new one still needs a pattern. */
    public static MessageRule named(String name) {
        return new MessageRule(name, null, null, null, null, null);
    }

    /** Patterns of the topics whose messages are stored. */
    public MessageRule forTopics(String... patterns) {
        return new MessageRule(name, List.of(patterns), users, count, age, bytes, unconfirmedAfter);
    }

    /** Patterns of the users who have an inbox. */
    public MessageRule forUsers(String... patterns) {
        return new MessageRule(name, topics, List.of(patterns), count, age, bytes, unconfirmedAfter);
    }

    /** Maximum number of messages. */
    public MessageRule count(long messages) {
        return new MessageRule(name, topics, users, messages, age, bytes, unconfirmedAfter);
    }

    /** Maximum age of a message. */
    public MessageRule age(Duration time) {
        return new MessageRule(name, topics, users, count, time, bytes, unconfirmedAfter);
    }

    /** Maximum size of the messages. */
    public MessageRule bytes(long size) {
        return new MessageRule(name, topics, users, count, age, size, unconfirmedAfter);
    }

    /** Delay of {@link WatchEvent#INBOX_UNCONFIRMED}. Zero turns the event off. */
    public MessageRule unconfirmedAfter(Duration delay) {
        return new MessageRule(name, topics, users, count, age, bytes, delay);
    }

    ObjectNode body() {
        ObjectNode body = Json.object().put("count", count).put("bytes", bytes)
                .put("age_s", wholeSeconds(age)).put("unconfirmed_after_s", wholeSeconds(unconfirmedAfter));
        if (topics != null) {
            body.set("topics", Json.array(topics));
        }
        if (users != null) {
            body.set("users", Json.array(users));
        }
        return body;
    }

    static MessageRule of(JsonNode body) {
        JsonNode delay = body.path("unconfirmed_after_s");
        return new MessageRule(Json.required(body, "name").asText(), Json.texts(body.path("topics")),
                Json.texts(body.path("users")), body.path("count").asLong(),
                Duration.ofSeconds(body.path("age_s").asLong()), body.path("bytes").asLong(),
                delay.isNumber() ? Duration.ofSeconds(delay.asLong()) : null);
    }

    private static Long wholeSeconds(Duration time) {
        return time == null ? null : time.plusSeconds(1).minusNanos(1).toSeconds();
    }
}
