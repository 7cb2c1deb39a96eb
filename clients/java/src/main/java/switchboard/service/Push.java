package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;

/** Message to clients, and the options of its delivery. Immutable: each option returns a copy. */
public final class Push {
    /** Condition for the outcome {@code DELIVERED}. */
    public enum Ack { NONE, WRITTEN, CLIENT }

    private static final long TIMEOUT_MS_MAX = 60_000;

    /** Payload: exactly one of these two is null. */
    final String json;
    final byte[] bytes;

    private final Options options;

    /** Options, which change only before they enter the final field of a push. */
    private static final class Options {
        private final ObjectNode fields = Json.object();
        private long timeoutMs;
        private long deadlineMs;
        private String idempotencyKey;
        private Trace trace;
    }

    private Push(String json, byte[] bytes, Options options) {
        this.json = json;
        this.bytes = bytes;
        this.options = options;
    }

    /** Message without a name. See {@link #of(String, Object)}. */
    public static Push of(Object data) {
        return of(null, data);
    }

    /**
     * Message with a name. {@code data} is a {@code byte[]} or a {@code ByteBuffer} for a binary
     * payload, or any value that Jackson can write. It is copied at once.
     */
    public static Push of(String event, Object data) {
        Options options = new Options();
        if (event != null) {
            options.fields.put("event", event);
        }

        if (data instanceof ByteBuffer buffer) {
            byte[] bytes = new byte[buffer.remaining()];
            buffer.duplicate().get(bytes);
            return new Push(null, bytes, options);
        }
        return data instanceof byte[] bytes
                ? new Push(null, bytes.clone(), options)
                : new Push(Json.write(data), null, options);
    }

    /** Condition for {@code DELIVERED}. The default is {@code WRITTEN}. */
    public Push ack(Ack ack) {
        return with(copy -> copy.fields.put("ack", Json.name(ack)));
    }

    /** Maximum wait for that condition, up to 60 s. The default is 2 s. */
    public Push timeout(Duration time) {
        return with(copy -> {
            copy.timeoutMs = Names.millis("timeout", time, 1, TIMEOUT_MS_MAX);
            copy.fields.put("timeout_ms", copy.timeoutMs);
        });
    }

    /** Time for which the message waits for disconnected clients. */
    public Push ttl(Duration time) {
        return with(copy -> copy.fields.put("ttl_ms", time.toMillis()));
    }

    /** True stores a push to a user, and false skips the rule of a topic. */
    public Push store(boolean store) {
        return with(copy -> copy.fields.put("store", store));
    }

    /** Only these devices, at least one. */
    public Push devices(List<String> devices) {
        return with(copy -> copy.fields.set("devices", Json.array(Names.nonEmpty("devices", devices))));
    }

    /** Not these connections. Nulls are skipped, which unregistered sockets have as their ID. */
    public Push except(String... connections) {
        return with(copy -> {
            var array = copy.fields.putArray("except");
            for (String connection : connections) {
                if (connection != null) {
                    array.add(connection);
                }
            }
        });
    }

    /** Connections per second, for a topic or everybody with {@code Ack.NONE}. */
    public Push ratePerSecond(int rate) {
        return with(copy -> copy.fields.put("rate_per_s", rate));
    }

    /** Key with which you can repeat the push. By default each sending has a random one. */
    public Push idempotencyKey(String key) {
        return with(copy -> copy.idempotencyKey = checkedKey(key));
    }

    /** Time for all attempts, in place of that of the sender. */
    public Push deadline(Duration time) {
        return with(copy -> copy.deadlineMs = Names.millis("deadline", time, 1, ClusterSettings.TIME_MS_MAX));
    }

    /** Trace context of the sender, or null. Only a {@link Service} sends it, and in no batch. */
    public Push trace(Trace context) {
        return with(copy -> copy.trace = context);
    }

    Trace trace() {
        return options.trace;
    }

    /** {@code HttpClient} would write other characters of a header as question marks. */
    static String checkedKey(String key) {
        if (!key.matches("[!-~]{1,128}")) {
            throw new IllegalArgumentException("idempotencyKey: not 1 to 128 visible ASCII characters");
        }
        return key;
    }

    String keyOrRandom() {
        return options.idempotencyKey == null ? UUID.randomUUID().toString() : options.idempotencyKey;
    }

    boolean hasKeyOrDeadline() {
        return options.idempotencyKey != null || options.deadlineMs > 0;
    }

    long timeoutMs() {
        return options.timeoutMs;
    }

    long deadlineMs(Cluster cluster) {
        return options.deadlineMs > 0 ? options.deadlineMs : cluster.pushDeadlineMs;
    }

    /** Fields of the API, without a binary payload. */
    ObjectNode fields() {
        ObjectNode fields = Json.object().setAll(options.fields);
        return json == null ? fields : fields.putRawValue("data", new RawValue(json));
    }

    /** Body of an HTTP request. Jackson writes bytes as base64. */
    ObjectNode body() {
        return bytes == null ? fields() : fields().put("data_b64", bytes);
    }

    /** The same for a list of users or topics, whose routes have no rate. */
    ObjectNode bodyForList() {
        if (options.fields.has("rate_per_s")) {
            throw new IllegalArgumentException("ratePerSecond: a push to a list of users or topics has no rate");
        }
        return body();
    }

    /** Size of the payload as the cluster counts it. */
    long payloadBytes() {
        return bytes == null ? Names.bytes(json) : (bytes.length + 2L) / 3 * 4;
    }

    /** Whether the payload can share a stream, which one malformed frame would end. */
    boolean fitsStream() {
        return payloadBytes() < StreamRequest.BYTES_MAX && (json == null || Json.isValue(json));
    }

    private Push with(Consumer<Options> change) {
        Options copy = new Options();
        copy.fields.setAll(options.fields);
        copy.timeoutMs = options.timeoutMs;
        copy.deadlineMs = options.deadlineMs;
        copy.idempotencyKey = options.idempotencyKey;
        copy.trace = options.trace;

        change.accept(copy);
        return new Push(json, bytes, copy);
    }
}
