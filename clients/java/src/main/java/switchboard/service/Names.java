package switchboard.service;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** Checks and encodings of the names and times in requests. */
final class Names {
    static final int USER_BYTES_MAX = 255;
    static final int NAME_BYTES_MAX = 128;
    static final int APP_TOPIC_BYTES_MAX = 200;

    private Names() { }

    /** Returns the text if the directory accepts it as a name. */
    static String checked(String field, String text, int bytesMin, int bytesMax) {
        int bytes = text == null ? -1 : bytes(text);
        if (bytes < bytesMin || bytes > bytesMax) {
            String found = text == null ? "null" : bytes + " bytes";
            throw new IllegalArgumentException(field + ": " + found + "; expected " + bytesMin + " to " + bytesMax);
        }
        if (text.codePoints().anyMatch(point -> Character.isISOControl(point) || isSurrogate(point))) {
            throw new IllegalArgumentException(field + ": has a control character or a lone surrogate");
        }
        return text;
    }

    /** Copy of a list that narrows a request. The API may take an empty one for all. */
    static List<String> nonEmpty(String field, List<String> entries) {
        if (entries.isEmpty()) {
            throw new IllegalArgumentException(
                    field + ": the list is empty; skip the call, or leave the option out for all");
        }
        return List.copyOf(entries);
    }

    static long millis(String field, Duration time, long min, long max) {
        if (time.compareTo(Duration.ofMillis(min)) < 0 || time.compareTo(Duration.ofMillis(max)) > 0) {
            throw new IllegalArgumentException(field + ": not within " + min + " and " + max + " ms");
        }
        return time.toMillis();
    }

    /** Length in UTF-8. */
    static int bytes(String text) {
        int bytes = text.length();
        for (int index = 0; index < text.length(); index++) {
            char unit = text.charAt(index);
            if (unit >= 0x80) {
                bytes += unit < 0x800 || Character.isSurrogate(unit) ? 1 : 2;
            }
        }
        return bytes;
    }

    static String wellFormed(String text) {
        for (int index = 0; index < text.length(); index++) {
            if (Character.isSurrogate(text.charAt(index))) {
                int[] points = text.codePoints().map(point -> isSurrogate(point) ? 0xFFFD : point).toArray();
                return new String(points, 0, points.length);
            }
        }
        return text;
    }

    /** Longest start of a text that has whole characters and fits into this many bytes. */
    static String truncated(String text, int bytesMax) {
        CharBuffer rest = CharBuffer.wrap(text);
        StandardCharsets.UTF_8.newEncoder().encode(rest, ByteBuffer.allocate(bytesMax), true);
        return text.substring(0, rest.position());
    }

    /** Refuses a missing name, without which a path would be that of another route. */
    static String required(String name) {
        if (name == null || name.isEmpty()) {
            throw new IllegalArgumentException("a name is missing or empty");
        }
        return name;
    }

    /** Name as one segment of a path, or as the value of a parameter. */
    static String segment(String name) {
        String plainSigns = ".".equals(name) || "..".equals(name) ? "-_" : "-_.";
        StringBuilder encoded = new StringBuilder();
        for (byte unit : wellFormed(required(name)).getBytes(StandardCharsets.UTF_8)) {
            if (unit > 0 && (Character.isLetterOrDigit(unit) || plainSigns.indexOf(unit) >= 0)) {
                encoded.append((char) unit);
            } else {
                encoded.append('%').append(HexFormat.of().withUpperCase().toHexDigits(unit));
            }
        }
        return encoded.toString();
    }

    static String query(Map<String, String> parameters) {
        StringJoiner query = new StringJoiner("&", "?", "").setEmptyValue("");
        parameters.forEach((name, value) -> query.add(name + "=" + segment(value)));
        return query.toString();
    }

    private static boolean isSurrogate(int point) {
        return point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE;
    }
}
