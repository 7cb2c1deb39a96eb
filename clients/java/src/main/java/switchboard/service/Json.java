package switchboard.service;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.io.JsonStringEncoder;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.NumericNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.function.Function;
import java.util.regex.Pattern;

/** Reading and writing of JSON. */
final class Json {
    private static final ObjectMapper MAPPER =
            new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
                    .setNodeFactory(new FiniteNodes());

    /** Fields with JSON of clients and applications. */
    private static final Set<String> PAYLOAD_FIELDS = Set.of("data", "reply", "meta");

    /** Levels of a response within which all its payloads begin. */
    private static final int ENVELOPE_DEPTH_MAX = 8;

    /** Escape that Jackson never writes, and on which parsers can disagree. */
    private static final Pattern FOREIGN_ESCAPE = Pattern.compile("\\\\u(?!00\\p{XDigit}{2})");

    /** Nodes without the infinity that Jackson 2.14 makes of a number too large for a double. */
    private static final class FiniteNodes extends JsonNodeFactory {
        private static final long serialVersionUID = 1;

        @Override
        public NumericNode numberNode(double value) {
            if (Double.isInfinite(value)) {
                throw new NumberFormatException("a number is too large");
            }
            return super.numberNode(value);
        }
    }

    private Json() { }

    static ObjectNode object() {
        return MAPPER.createObjectNode();
    }

    static ArrayNode array(Collection<String> texts) {
        ArrayNode array = MAPPER.createArrayNode();
        texts.forEach(array::add);
        return array;
    }

    /** Value as JSON text in a tree. Later changes of the value have no effect on it. */
    static RawValue snapshot(Object value) {
        return new RawValue(write(value));
    }

    /** JSON text of a value. Lone surrogates, which have no form in UTF-8, become U+FFFD. */
    static String write(Object value) {
        try {
            return Names.wellFormed(MAPPER.writeValueAsString(value));
        } catch (IOException | StackOverflowError error) {
            throw new IllegalArgumentException("the value has no JSON form: " + error, error);
        }
    }

    /** The same for a text, at less cost. */
    static String quote(String text) {
        StringBuilder quoted = new StringBuilder(text.length() + 2).append('"');
        JsonStringEncoder.getInstance().quoteAsString(Names.wellFormed(text), quoted);
        return quoted.append('"').toString();
    }

    /** Whether a text is certainly one JSON value. Jackson writes raw values without a check. */
    static boolean isValue(String text) {
        if (text.contains("\\u") && FOREIGN_ESCAPE.matcher(text).find()) {
            return false;
        }

        try (JsonParser parser = MAPPER.getFactory().createParser(text)) {
            return parser.nextToken() != null && parser.skipChildren().nextToken() == null;
        } catch (IOException | IllegalStateException malformedOrBeyondLimits) {
            return false;
        }
    }

    /** Response of the cluster. A payload beyond the limits of Jackson spoils no other part. */
    static JsonNode read(String text) {
        return read(text, 0);
    }

    private static JsonNode read(String text, int depth) {
        try {
            return MAPPER.readTree(text);
        } catch (IOException | NumberFormatException error) {
            if (depth == ENVELOPE_DEPTH_MAX) {
                throw new IllegalArgumentException("not JSON: " + error.getMessage(), error);
            }
            return readParts(text, depth + 1);
        }
    }

    private static JsonNode readParts(String text, int depth) {
        if (text.stripLeading().startsWith("[")) {
            ArrayNode array = MAPPER.createArrayNode();
            JsonParts.forEach(text, (name, value) -> array.add(read(value, depth)));
            return array;
        }

        ObjectNode object = object();
        JsonParts.forEach(text, (name, value) ->
                object.set(name, PAYLOAD_FIELDS.contains(name) ? readPayload(value) : read(value, depth)));
        return object;
    }

    /** JSON of a client or an application. Beyond the limits of Jackson, one node has its text. */
    static JsonNode readPayload(String text) {
        try {
            return MAPPER.readTree(text);
        } catch (IOException | NumberFormatException beyondLimits) {
            return MAPPER.getNodeFactory().rawValueNode(new RawValue(text));
        }
    }

    /** Frame of the stream. Each {@code data} stays JSON text, so sockets get it unchanged. */
    static ObjectNode readFrame(String text) {
        if (!text.stripLeading().startsWith("{")) {
            throw new IllegalArgumentException("a frame is not a JSON object");
        }

        ObjectNode envelope = object();
        JsonParts.forEach(text, (name, value) -> {
            if (name.equals("data")) {
                envelope.put(name, value);
            } else if (value.startsWith("{") && (name.equals("body") || name.equals("call"))) {
                envelope.set(name, readFrame(value));
            } else {
                envelope.set(name, read(value));
            }
        });
        return envelope;
    }

    /** Field that every response of Switchboard has. */
    static JsonNode required(JsonNode object, String name) {
        if (!object.has(name)) {
            throw new IllegalArgumentException("a response lacks the field " + name);
        }
        return object.get(name);
    }

    /** Text of a field, or null. */
    static String text(JsonNode object, String name) {
        return object.path(name).textValue();
    }

    /** Time in a field, or null. */
    static Instant time(JsonNode object, String name) {
        return object.hasNonNull(name) ? Instant.parse(text(object, name)) : null;
    }

    static List<String> texts(JsonNode array) {
        return list(array, JsonNode::asText);
    }

    static <T> List<T> list(JsonNode array, Function<JsonNode, T> convert) {
        List<T> items = new ArrayList<>(array.size());
        array.forEach(item -> items.add(convert.apply(item)));
        return List.copyOf(items);
    }

    /** Constant as the API spells it. */
    static String name(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    /** Copy of an object with one more field. */
    static ObjectNode with(ObjectNode fields, String name, Object value) {
        ObjectNode copy = object().setAll(fields);
        return copy.putRawValue(name, snapshot(value));
    }
}
