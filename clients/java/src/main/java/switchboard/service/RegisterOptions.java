package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Map;
import java.util.Objects;

/** Options of a registration. Immutable: each option returns a copy. */
public final class RegisterOptions {
    private static final int REMOTE_BYTES_MAX = 255;
    private static final int META_BYTES_MAX = 4096;

    final Policy policy;
    final ObjectNode fields;

    private RegisterOptions(Policy policy, ObjectNode fields) {
        this.policy = policy;
        this.fields = fields;
    }

    /** Options with this policy. */
    public static RegisterOptions of(Policy policy) {
        return new RegisterOptions(Objects.requireNonNull(policy, "policy"), Json.object());
    }

    /** Device of at most 128 bytes, or null. */
    public RegisterOptions device(String device) {
        return withName("device", device, Names.NAME_BYTES_MAX);
    }

    /** Address of the client, or null. */
    public RegisterOptions remote(String address) {
        return withName("remote", address, REMOTE_BYTES_MAX);
    }

    /** Metadata that lookups show, of at most 4,096 bytes as JSON. */
    public RegisterOptions meta(Map<String, ?> meta) {
        int bytes = Names.bytes(Json.write(Objects.requireNonNull(meta, "meta")));
        if (bytes > META_BYTES_MAX) {
            throw new IllegalArgumentException("meta: " + bytes + " bytes; at most " + META_BYTES_MAX);
        }
        return new RegisterOptions(policy, Json.with(fields, "meta", meta));
    }

    private RegisterOptions withName(String field, String name, int bytesMax) {
        ObjectNode copy = fields.deepCopy();
        if (name == null) {
            copy.remove(field);
        } else {
            copy.put(field, Names.checked(field, name, 0, bytesMax));
        }
        return new RegisterOptions(policy, copy);
    }
}
