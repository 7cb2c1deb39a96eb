package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;

/** Limit on the connections of a user in the whole cluster. Immutable. */
public final class Policy {
    final ObjectNode fields;

    private Policy(ObjectNode fields) {
        this.fields = fields;
    }

    /** Up to 16 connections. */
    public static Policy multi() {
        return named("multi");
    }

    /** Up to this many connections. */
    public static Policy multi(int max) {
        if (max < 1) {
            throw new IllegalArgumentException("max: at least 1");
        }
        return new Policy(multi().fields.put("max", max));
    }

    /** One connection. A newcomer is served when the old connection is not served any more. */
    public static Policy newestWins() {
        return named("newest_wins");
    }

    /** One connection. A newcomer is served at once, for a moment beside the old connection. */
    public static Policy newestWinsImmediately() {
        return new Policy(newestWins().fields.put("handover", "immediate"));
    }

    /** One connection. Newcomers are refused. */
    public static Policy oldestWins() {
        return named("oldest_wins");
    }

    /** This policy for each device of the user. */
    public Policy perDevice() {
        return new Policy(fields.deepCopy().put("per", "device"));
    }

    boolean isExclusive() {
        return !fields.path("policy").asText().equals("multi");
    }

    boolean isNewestWins() {
        return fields.path("policy").asText().equals("newest_wins");
    }

    boolean isPerDevice() {
        return fields.has("per");
    }

    private static Policy named(String name) {
        return new Policy(Json.object().put("policy", name));
    }
}
