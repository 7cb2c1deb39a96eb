package switchboard.service;

import java.util.function.BiConsumer;

/**
 * Splitter of a JSON object or array into the texts of its values. It has no limit on depth or
 * length, like the cluster, and unlike Jackson, whose limits differ between its versions.
 */
final class JsonParts {
    private static final String SPACES = " \t\r\n";

    private final String text;
    private int position;

    private JsonParts(String text) {
        this.text = text;
    }

    /**
     * Passes on each value with its name, which is null in an array. The values are not checked.
     *
     * @throws IllegalArgumentException if the text is no object and no array
     */
    static void forEach(String text, BiConsumer<String, String> consumer) {
        JsonParts parts = new JsonParts(text);
        boolean isObject = parts.accept('{');
        if (!isObject) {
            parts.expect('[');
        }

        char end = isObject ? '}' : ']';
        if (parts.accept(end)) {
            return;
        }

        do {
            String name = isObject ? parts.name() : null;
            consumer.accept(name, parts.value());
        } while (parts.accept(','));
        parts.expect(end);
    }

    /** The cluster writes the names of its own fields without escapes. */
    private String name() {
        expect('"');
        int start = position;
        skipString();
        String name = text.substring(start, position - 1);

        expect(':');
        return name;
    }

    private String value() {
        int start = position;
        int depth = 0;
        while (depth > 0 || ",]}".indexOf(peek()) < 0) {
            switch (next()) {
                case '"' -> skipString();
                case '[', '{' -> depth++;
                case ']', '}' -> depth--;
                default -> { }
            }
        }
        return text.substring(start, position).trim();
    }

    /** Moves behind the end of a string that has begun. */
    private void skipString() {
        for (char character = next(); character != '"'; character = next()) {
            if (character == '\\') {
                next();
            }
        }
    }

    private boolean accept(char character) {
        while (SPACES.indexOf(peek()) >= 0) {
            position++;
        }
        if (peek() != character) {
            return false;
        }

        position++;
        return true;
    }

    private void expect(char character) {
        if (!accept(character)) {
            throw new IllegalArgumentException("not JSON: no " + character + " at position " + position);
        }
    }

    private char next() {
        char character = peek();
        position++;
        return character;
    }

    private char peek() {
        if (position == text.length()) {
            throw new IllegalArgumentException("not JSON: the text ends early");
        }
        return text.charAt(position);
    }
}
