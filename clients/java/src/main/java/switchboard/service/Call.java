package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Objects;

/** Question to one client. Immutable: each option returns a copy. */
public final class Call {
    private static final long TIMEOUT_MS = 30_000;
    private static final long MS_MAX = 300_000;

    final ObjectNode fields;
    final long waitMs;
    final long timeoutMs;
    /** Zero stands for the deadline of the sender. */
    final long deadlineMs;
    final Trace trace;

    private Call(ObjectNode fields, long waitMs, long timeoutMs, long deadlineMs, Trace trace) {
        this.fields = fields;
        this.waitMs = waitMs;
        this.timeoutMs = timeoutMs;
        this.deadlineMs = deadlineMs;
        this.trace = trace;
    }

    /** Call of the handler for an event. {@code data} is null or any value with a JSON form. */
    public static Call of(String event, Object data) {
        if (data instanceof byte[] || data instanceof ByteBuffer) {
            throw new IllegalArgumentException("data: a call has JSON, not bytes");
        }

        ObjectNode fields = Json.object().put("event", Objects.requireNonNull(event, "event"));
        return new Call(Json.with(fields, "data", data), 0, TIMEOUT_MS, 0, null);
    }

    /** Only a connection of these devices, at least one. */
    public Call devices(List<String> devices) {
        ObjectNode narrowed = Json.with(fields, "devices", Names.nonEmpty("devices", devices));
        return new Call(narrowed, waitMs, timeoutMs, deadlineMs, trace);
    }

    /** Maximum wait for a connection of the user, up to 5 minutes. The default is none. */
    public Call waitFor(Duration time) {
        return new Call(fields, Names.millis("waitFor", time, 0, MS_MAX), timeoutMs, deadlineMs, trace);
    }

    /** Maximum wait for the answer, up to 5 minutes. The default is 30 s. */
    public Call timeout(Duration time) {
        return new Call(fields, waitMs, Names.millis("timeout", time, 1, MS_MAX), deadlineMs, trace);
    }

    /** Time after the wait in which another attempt may start. It never cuts an attempt off. */
    public Call deadline(Duration time) {
        long ms = Names.millis("deadline", time, 1, ClusterSettings.TIME_MS_MAX);
        return new Call(fields, waitMs, timeoutMs, ms, trace);
    }

    /** Trace context of the caller. Null means none. */
    public Call trace(Trace context) {
        return new Call(fields, waitMs, timeoutMs, deadlineMs, context);
    }
}
