package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * Lookup or push that travels as a frame on the stream of an address, or else on its HTTP route.
 *
 * @param fields members of the frame's object, except its {@code id}
 * @param bytes length of the fields in UTF-8
 * @param changes whether the request can have an effect
 */
record StreamRequest(String fields, int bytes, boolean changes, Supplier<Cluster.Request> route) implements Operation {
    /** A larger frame would delay its neighbours, and gains little from a shared write. */
    static final int BYTES_MAX = 16 << 10;

    static Operation lookup(String body, Freshness freshness, Supplier<Cluster.Request> route) {
        return of("\"type\":\"lookup\"" + freshness.frameField() + ",\"body\":" + body, false, route);
    }

    static Operation push(String body, Freshness freshness, Trace trace, Supplier<Cluster.Request> route) {
        StringBuilder fields = new StringBuilder("\"type\":\"push\",\"independent\":true");
        if (trace != null) {
            trace.forEach((name, value) -> fields.append(",\"" + name + "\":" + Json.quote(value)));
        }
        return of(fields + freshness.frameField() + ",\"body\":" + body, true, route);
    }

    private static Operation of(String fields, boolean changes, Supplier<Cluster.Request> route) {
        int bytes = Names.bytes(fields);
        return bytes > BYTES_MAX - ServiceStream.ENVELOPE_BYTES
                ? route.get()
                : new StreamRequest(fields, bytes, changes, route);
    }

    @Override
    public CompletableFuture<JsonNode> send(Cluster cluster, Endpoint endpoint, long withinMs) {
        long now = Threads.now();
        ServiceStream stream = endpoint.streamSlot.forAttempt(cluster, now);
        if (stream == null) {
            return cluster.send(endpoint, route.get(), withinMs);
        }

        StreamAttempt attempt = new StreamAttempt(this, now, withinMs);
        stream.add(attempt);
        return attempt.result;
    }
}
