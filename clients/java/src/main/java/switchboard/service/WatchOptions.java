package switchboard.service;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** Start and filters of a {@link Watch}. Immutable: each option returns a copy. */
public final class WatchOptions {
    private static final String AFTER = "from_revision";
    private static final long OFFLINE_AFTER_MS_MAX = 300_000;

    private final Map<String, String> parameters;

    private WatchOptions(Map<String, String> parameters) {
        this.parameters = parameters;
    }

    /** All changes from now on. */
    public static WatchOptions defaults() {
        return new WatchOptions(Map.of());
    }

    /** Starts after this mark. Null and an empty text mean now. */
    public WatchOptions after(String mark) {
        return with(AFTER, mark);
    }

    /** Starts after this revision, such as that of a lookup. */
    public WatchOptions after(long revision) {
        return after(Long.toString(revision));
    }

    /** Only these types, at least one. The default is all but those of member rules and inboxes. */
    public WatchOptions types(String... types) {
        for (String type : Names.nonEmpty("types", List.of(types))) {
            Names.checked("types", type, 1, Names.NAME_BYTES_MAX);
        }
        return with("types", String.join(",", types));
    }

    /** Only events of this user. */
    public WatchOptions user(String user) {
        return with("user", Names.checked("user", user, 1, Names.USER_BYTES_MAX));
    }

    /** Only events of users whose ID starts with this text. */
    public WatchOptions prefix(String prefix) {
        return with("prefix", Objects.requireNonNull(prefix, "prefix"));
    }

    /** Only events of the topics with this name or pattern. */
    public WatchOptions topic(String pattern) {
        if (pattern.isEmpty()) {
            throw new IllegalArgumentException("topic: the pattern is empty");
        }
        return with("topic", pattern);
    }

    /** Grace period for {@code user.offline}, up to 5 minutes. */
    public WatchOptions offlineAfter(Duration time) {
        return with("offline_after_ms", Long.toString(Names.millis("offlineAfter", time, 0, OFFLINE_AFTER_MS_MAX)));
    }

    /** Mark of the start, or null. */
    String mark() {
        return parameters.get(AFTER);
    }

    /** Name of a user that a key with patterns may look up, if it may have this watch. */
    String visibleUser() {
        return parameters.getOrDefault("user", parameters.getOrDefault("prefix", "-"));
    }

    /** The same for a watch that is limited only to topics, and otherwise null. */
    String visibleTopic() {
        String pattern = parameters.get("topic");
        boolean hasUsers = parameters.containsKey("user") || parameters.containsKey("prefix");
        return pattern == null || hasUsers ? null : String.join("-", TopicPattern.of(pattern).parts());
    }

    String query() {
        return Names.query(parameters);
    }

    private WatchOptions with(String name, String value) {
        Map<String, String> copy = new TreeMap<>(parameters);
        if (value == null || value.isEmpty()) {
            copy.remove(name);
        } else {
            copy.put(name, value);
        }
        return new WatchOptions(copy);
    }
}
