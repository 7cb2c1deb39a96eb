package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Optional;

/** Result of a push. Counts are 0 and lists are empty if the outcome has none. */
public final class PushResult {
    /** What became of a push. */
    public enum Outcome {
        /** Every connection has the message. */
        DELIVERED,
        /** The message waits for the sockets or for disconnected clients, or is stored. */
        ACCEPTED,
        /** Nothing has failed, but the message may have missed clients. */
        STALE,
        /** Some connections were not reached in time. */
        PARTIAL,
        /** Somebody is connected, and no connection was reached in time. */
        FAILED,
        /** Nobody is connected. This is exact. */
        OFFLINE,
        /** Nothing was sent before the deadline. */
        UNAVAILABLE,
        /** The message may have arrived. */
        UNKNOWN,
        /** The cluster has refused this user of a list, or this item of a batch. */
        REFUSED
    }

    /** Result for one connection. {@code reply} and {@code replyError} may be null. */
    public record Receipt(String connection, String gateway, long epoch, String status, JsonNode reply,
            String replyError) { }

    private final Outcome outcome;
    private final JsonNode body;
    private final SwitchboardException error;
    private final String idempotencyKey;

    private PushResult(Outcome outcome, JsonNode body, SwitchboardException error, String idempotencyKey) {
        this.outcome = outcome;
        this.body = body;
        this.error = error;
        this.idempotencyKey = idempotencyKey;
    }

    /** Result of a report. {@code lost}: an earlier attempt may have delivered the message. */
    static PushResult of(JsonNode report, String key, boolean lost) {
        boolean isStale = report.path("stale").asBoolean();
        Outcome outcome = switch (report.path("outcome").asText()) {
            case "delivered" -> isStale ? Outcome.STALE : Outcome.DELIVERED;
            case "accepted" -> isStale ? Outcome.STALE : Outcome.ACCEPTED;
            case "partial" -> Outcome.PARTIAL;
            case "failed" -> Outcome.FAILED;
            default -> Outcome.UNKNOWN;
        };

        if (outcome == Outcome.UNKNOWN) {
            return of(new SwitchboardException(SwitchboardException.UNKNOWN, "the response has no outcome"), key,
                    false);
        }
        if (lost && outcome == Outcome.FAILED && !report.hasNonNull("position")) {
            return afterLoss("no connection was reached", key);
        }
        return new PushResult(outcome, report, null, key);
    }

    static PushResult of(SwitchboardException error, String key, boolean lost) {
        if (lost) {
            return afterLoss(error.getMessage(), key);
        }

        Outcome outcome = switch (error.code()) {
            case "offline" -> Outcome.OFFLINE;
            case SwitchboardException.UNAVAILABLE -> Outcome.UNAVAILABLE;
            case SwitchboardException.UNKNOWN -> Outcome.UNKNOWN;
            default -> Outcome.REFUSED;
        };
        return new PushResult(outcome, error.body(), outcome == Outcome.OFFLINE ? null : error, key);
    }

    private static PushResult afterLoss(String latest, String key) {
        String message = latest + "; an earlier attempt may have delivered the message";
        return of(new SwitchboardException(SwitchboardException.UNKNOWN, message), key, false);
    }

    /** This result, unless the whole request was refused. */
    PushResult orThrow() {
        if (outcome == Outcome.REFUSED) {
            throw error;
        }
        return this;
    }

    /** What became of the push. */
    public Outcome outcome() {
        return outcome;
    }

    /** ID of a message that went out. */
    public Optional<String> id() {
        return Optional.ofNullable(Json.text(body, "id"));
    }

    /** Connections that got the message. */
    public int delivered() {
        return body.path("delivered").asInt();
    }

    /** Connections that did not get it, or not in time. */
    public int failed() {
        return body.path("failed").asInt();
    }

    /** Disconnected clients that get it if they resume. */
    public int queued() {
        return body.path("queued").asInt();
    }

    /** Connections that acknowledged it, and whose reply is lacking. */
    public int replyErrors() {
        return body.path("reply_errors").asInt();
    }

    /** Revision of the directory that named the receivers, or at which nobody was connected. */
    public long revision() {
        return body.path(outcome == Outcome.OFFLINE ? "as_of_revision" : "revision").asLong();
    }

    /** Results of single connections. */
    public List<Receipt> results() {
        return Json.list(body.path("results"),
                one -> new Receipt(Json.text(one, "connection"), Json.text(one, "gateway"),
                one.path("epoch").asLong(), Json.text(one, "status"), one.get("reply"), Json.text(one, "reply_error")));
    }

    /** Gateways that did not answer. */
    public List<String> unanswered() {
        return Json.texts(body.path("unanswered"));
    }

    /** Place of a stored message in its stream. */
    public Optional<String> position() {
        return Optional.ofNullable(Json.text(body, "position"));
    }

    /** Whether nobody was connected, for the outcome {@code OFFLINE} and for stored messages. */
    public Optional<Boolean> offline() {
        if (outcome == Outcome.OFFLINE) {
            return Optional.of(true);
        }
        return body.path("offline").isBoolean() ? Optional.of(body.get("offline").asBoolean()) : Optional.empty();
    }

    /** Cause of {@code UNAVAILABLE}, {@code UNKNOWN} and {@code REFUSED}. */
    public Optional<SwitchboardException> error() {
        return Optional.ofNullable(error);
    }

    /** Key with which the push can be repeated. */
    public String idempotencyKey() {
        return idempotencyKey;
    }

    @Override
    public String toString() {
        return outcome + " " + (error == null ? body : error.getMessage());
    }
}
