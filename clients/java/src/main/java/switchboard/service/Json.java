package switchboard.service;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.function.Function;

/** Reading and writing of JSON. */
final class Json {
    private static final ObjectMapper MAPPER =
            new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);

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
        } catch (IOException error) {
            throw new IllegalArgumentException("the value has no JSON form: " + error.getMessage(), error);
        }
    }

    static JsonNode read(String text) {
        try {
            return MAPPER.readTree(text);
        } catch (IOException error) {
            throw new IllegalArgumentException("not JSON: " + error.getMessage(), error);
        }
    }

    /** Frame of the stream. Each {@code data} stays JSON text, so sockets get it unchanged. */
    static ObjectNode readFrame(String text) throws IOException {
        try (JsonParser parser = MAPPER.createParser(text.toCharArray())) {
            if (parser.nextToken() != JsonToken.START_OBJECT) {
                throw new IOException("a frame is not a JSON object");
            }
            return readEnvelope(parser, text);
        }
    }

    private static ObjectNode readEnvelope(JsonParser parser, String text) throws IOException {
        ObjectNode envelope = object();
        while (parser.nextToken() == JsonToken.FIELD_NAME) {
            String name = parser.currentName();
            boolean isObject = parser.nextToken() == JsonToken.START_OBJECT;
            if (name.equals("data")) {
                int start = (int) parser.currentTokenLocation().getCharOffset();
                parser.skipChildren().finishToken();
                envelope.put(name, text.substring(start, (int) parser.currentLocation().getCharOffset()));
            } else if (isObject && (name.equals("body") || name.equals("call"))) {
                envelope.set(name, readEnvelope(parser, text));
            } else {
                envelope.set(name, MAPPER.readTree(parser));
            }
        }
        return envelope;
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
