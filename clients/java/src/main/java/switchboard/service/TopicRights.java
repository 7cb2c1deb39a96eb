package switchboard.service;

import java.time.Duration;

/** Claims of a token for one topic. Immutable: each option returns a copy. */
public final class TopicRights {
    final Rights rights;

    private TopicRights(Rights rights) {
        this.rights = rights;
    }

    /** The right to subscribe within 5 minutes, and no other. */
    public static TopicRights defaults() {
        return new TopicRights(Rights.defaults().ttl(Duration.ofMinutes(5)));
    }

    /** Lifetime of the token, at most 400 days. */
    public TopicRights ttl(Duration time) {
        return new TopicRights(rights.ttl(time));
    }

    /** Lets the client see the presence of the topic. */
    public TopicRights presence() {
        return new TopicRights(rights.presence());
    }
}
