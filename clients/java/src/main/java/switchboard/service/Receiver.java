package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Collection;
import java.util.List;
import java.util.function.Supplier;

/** Receiver of a push. */
public final class Receiver {
    /** Field that names this receiver in a batch and on the stream. */
    final ObjectNode field;

    private final Supplier<String> path;

    private Receiver(Supplier<String> path, ObjectNode field) {
        this.path = path;
        this.field = field;
    }

    /** All connections of a user. */
    public static Receiver user(String user) {
        return named("user", user);
    }

    /** One connection. */
    public static Receiver connection(String id) {
        return named("connection", id);
    }

    /** The subscribers of a topic. */
    public static Receiver topic(String topic) {
        return named("topic", topic);
    }

    /** The subscribers of up to 256 topics, each of them once. */
    public static Receiver topics(Collection<String> topics) {
        return new Receiver(() -> "/v1/topics:push", Json.object().set("topics", Json.array(List.copyOf(topics))));
    }

    /** The process that has this session. */
    public static Receiver session(String id) {
        return named("session", id);
    }

    /** Every connection. */
    public static Receiver all() {
        return new Receiver(() -> "/v1/broadcast", Json.object().put("all", true));
    }

    /** Route for this receiver. */
    String path() {
        return path.get();
    }

    /** Whether a push leaves out the receivers that come after its start. */
    boolean hasCutoff() {
        return !field.has("user") && !field.has("connection");
    }

    private static Receiver named(String kind, String name) {
        ObjectNode field = Json.object().put(kind, Names.required(name));
        return new Receiver(() -> "/v1/" + kind + "s/" + Names.segment(name) + "/push", field);
    }
}
