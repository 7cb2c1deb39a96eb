package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;

/** Push as it arrives at a socket or at the process. Immutable. */
public final class Message {
    private final String event;
    private final String topic;
    private final Publisher from;
    private final String json;
    private final byte[] bytes;
    private final Trace trace;

    /** Verified sender of a message that a client has published. */
    public record Publisher(String user, String connection) { }

    Message(String event, String topic, Publisher from, String json, byte[] bytes, Trace trace) {
        this.event = event;
        this.topic = topic;
        this.from = from;
        this.json = json;
        this.bytes = bytes;
        this.trace = trace;
    }

    /** Name of the message, or null. */
    public String event() {
        return event;
    }

    /** Topic under which this socket gets the message, or null. */
    public String topic() {
        return topic;
    }

    /** Sender of a message for {@link Client#published}, and otherwise null. */
    public Publisher from() {
        return from;
    }

    /** Trace context of the push, or null. */
    public Trace trace() {
        return trace;
    }

    /** Whether the payload is in {@link #bytes}. */
    public boolean isBinary() {
        return bytes != null;
    }

    /** Payload as the JSON text of its sender, or null for a binary one. */
    public String json() {
        return json;
    }

    /**
     * Payload as a new tree, or null for a binary one. A payload beyond the limits of Jackson is
     * one node with a {@code RawValue}.
     */
    public JsonNode data() {
        return json == null ? null : Json.readPayload(json);
    }

    /** Copy of a binary payload, or null for JSON. */
    public byte[] bytes() {
        return bytes == null ? null : bytes.clone();
    }

    Message under(String name) {
        return new Message(event, name, from, json, bytes, trace);
    }

    int size() {
        return bytes == null ? json.length() : bytes.length;
    }

    /** Value that tells this message from another one with the same ID. */
    long fingerprint() {
        try {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            digest.update((event + '\0' + isBinary()).getBytes(StandardCharsets.UTF_8));
            byte[] payload = bytes == null ? json.getBytes(StandardCharsets.UTF_8) : bytes;
            return ByteBuffer.wrap(digest.digest(payload)).getLong();
        } catch (NoSuchAlgorithmException error) {
            throw new IllegalStateException("every JVM has SHA-256", error);
        }
    }
}
