package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;

/** Deliveries of a carrier of 0.4.0, which have no {@code kind}. */
final class LegacyDeliveries {
    /** Prefix of the ID of a push that its sender may repeat. */
    private static final String KEYED_PREFIX = "m-k-";

    /** Fields that name the receivers of a push. The first one that is present counts. */
    private static final List<String> KINDS_OF_PUSHES = List.of("session", "all", "topic", "topics");

    private LegacyDeliveries() { }

    /** Converts such a delivery to the form with a {@code kind}. */
    static JsonNode withKind(JsonNode body) {
        if (body.hasNonNull("call")) {
            return copy(body.get("call")).put("kind", "call");
        }
        if (body.path("type").asText().equals("release")) {
            return copy(body).put("kind", "release");
        }
        if (body.hasNonNull("missed")) {
            return copy(body.get("missed")).put("kind", "missed");
        }

        String kind = KINDS_OF_PUSHES.stream().filter(body::hasNonNull).findFirst().orElse("connections");
        return copy(body).put("kind", kind).put("keyed", body.path("id").asText().startsWith(KEYED_PREFIX));
    }

    private static ObjectNode copy(JsonNode fields) {
        return fields instanceof ObjectNode object ? Json.object().setAll(object) : Json.object();
    }
}
