package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;

/** Options of {@link Service#disconnect}. Immutable: each option returns a copy. */
public final class Disconnect {
    private static final long TIMEOUT_MS_MAX = 60_000;

    final ObjectNode fields;
    /** Wait that adds to the times of the request. */
    final long timeoutMs;

    /**
     * Result of a disconnect.
     *
     * @param disconnected number of connections. After a lost response it can be too low
     * @param pending connections that were not gone in time
     */
    public record Result(long disconnected, List<String> pending, long revision) {
        static Result of(JsonNode body) {
            return new Result(Json.required(body, "disconnected").asLong(), Json.texts(body.path("pending")),
                    body.path("revision").asLong());
        }
    }

    private Disconnect(ObjectNode fields, long timeoutMs) {
        this.fields = fields;
        this.timeoutMs = timeoutMs;
    }

    /** All connections of the user, with the close code 4003. */
    public static Disconnect defaults() {
        return new Disconnect(Json.object(), 0);
    }

    /** Close code, from 4000 to 4999. */
    public Disconnect code(int code) {
        return with("code", code);
    }

    /** Text for the client, of at most 123 bytes. */
    public Disconnect reason(String reason) {
        return with("reason", reason);
    }

    /** Only these devices, at least one. */
    public Disconnect devices(List<String> devices) {
        return with("devices", Names.nonEmpty("devices", devices));
    }

    /** Not these connections. Nulls are skipped, which unregistered sockets have as their ID. */
    public Disconnect except(String... connections) {
        return with("except", Arrays.stream(connections).filter(Objects::nonNull).toList());
    }

    /** Maximum wait until the connections are gone, up to 60 s. The default is 2 s. */
    public Disconnect timeout(Duration time) {
        long ms = checkedTimeoutMs(time);
        return new Disconnect(Json.with(fields, "timeout_ms", ms), ms);
    }

    static long checkedTimeoutMs(Duration time) {
        return Names.millis("timeout", time, 0, TIMEOUT_MS_MAX);
    }

    private Disconnect with(String name, Object value) {
        return new Disconnect(Json.with(fields, name, value), timeoutMs);
    }
}
