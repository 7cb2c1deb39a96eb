package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** Claims of a token for a client. Immutable: each option returns a copy. */
public final class Rights {
    /** Longest lifetime that a gateway accepts. */
    private static final Duration TTL_MAX = Duration.ofDays(400);

    final ObjectNode claims;
    final Duration ttl;
    final Policy policy;

    private Rights(ObjectNode claims, Duration ttl, Policy policy) {
        this.claims = claims;
        this.ttl = ttl;
        this.policy = policy;
    }

    /** The right to connect within 1 hour, and no other. */
    public static Rights defaults() {
        return new Rights(Json.object(), Duration.ofHours(1), null);
    }

    /** Lifetime of the token, at most 400 days. */
    public Rights ttl(Duration time) {
        if (Objects.requireNonNull(time, "ttl").compareTo(TTL_MAX) > 0) {
            throw new IllegalArgumentException("ttl: gateways accept at most 400 days; choose a shorter lifetime");
        }
        return new Rights(claims, time, policy);
    }

    /** Topics with which the connection starts. */
    public Rights topics(String... topics) {
        return with("topics", List.of(topics));
    }

    /** Patterns of the topics to which the client can subscribe. */
    public Rights subscribe(String... patterns) {
        return with("subscribe", List.of(patterns));
    }

    /** Patterns of the topics to which the client can publish. */
    public Rights publish(String... patterns) {
        return with("publish", List.of(patterns));
    }

    /** Patterns of the users whom the client can follow. */
    public Rights follow(String... patterns) {
        return with("follow", List.of(patterns));
    }

    /** Lets the client see the presence of all its topics, and set a status. */
    public Rights presence() {
        return with("presence", true);
    }

    /** Like {@link #presence}, for the topics that match these patterns. */
    public Rights presenceIn(String... patterns) {
        return with("presence", List.of(patterns));
    }

    /** Device, in place of the one that the client names. */
    public Rights device(String device) {
        return with("device", Objects.requireNonNull(device, "device"));
    }

    /** Metadata that lookups show. */
    public Rights meta(Map<String, ?> meta) {
        return with("meta", Objects.requireNonNull(meta, "meta"));
    }

    /** Policy, in place of that of the gateway. */
    public Rights policy(Policy value) {
        return new Rights(claims, ttl, Objects.requireNonNull(value, "policy"));
    }

    Rights with(String name, Object value) {
        return new Rights(Json.with(claims, name, value), ttl, policy);
    }
}
