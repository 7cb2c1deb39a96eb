package switchboard.service;

import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;

/** Consistency of lookups, and of the lookup inside a push. Immutable. */
public final class Freshness {
    /** Default of the API for each route. */
    static final Freshness DEFAULT = new Freshness(Map.of());

    private final Map<String, String> parameters;
    private final String query;

    private Freshness(Map<String, String> parameters) {
        this.parameters = parameters;
        this.query = Names.query(parameters);
    }

    /** State that a majority has confirmed after the start of the request. */
    public static Freshness linearizable() {
        return DEFAULT.with("consistency", "linearizable");
    }

    /** State in the memory of the process that gets the request. */
    public static Freshness cached() {
        return DEFAULT.with("consistency", "cached");
    }

    /** Waits for at least this revision. */
    public Freshness minRevision(long revision) {
        return with("min_revision", Long.toString(revision));
    }

    /** Refuses a cached state that may be older. */
    public Freshness maxStale(Duration age) {
        return with("max_stale_ms", Long.toString(age.toMillis()));
    }

    Freshness with(String name, String value) {
        Map<String, String> copy = new TreeMap<>(parameters);
        copy.put(name, value);
        return new Freshness(copy);
    }

    String query() {
        return query;
    }

    /** The query as a further field of a frame. Its percent-encoding needs no escapes in JSON. */
    String frameField() {
        return query.isEmpty() ? "" : ",\"query\":\"" + query.substring(1) + "\"";
    }
}
