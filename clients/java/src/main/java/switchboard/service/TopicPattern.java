package switchboard.service;

import java.util.ArrayList;
import java.util.List;

/**
 * Pattern of a rule, as the directory reads it.
 *
 * @param parts literal texts around the wildcards
 */
record TopicPattern(List<String> parts) {
    /** A star matches any characters. A backslash escapes only a star or a backslash. */
    static TopicPattern of(String text) {
        List<String> parts = new ArrayList<>();
        StringBuilder literal = new StringBuilder();
        for (int index = 0; index < text.length(); index++) {
            if (text.charAt(index) == '*') {
                parts.add(literal.toString());
                literal.setLength(0);
                continue;
            }

            if (text.startsWith("\\*", index) || text.startsWith("\\\\", index)) {
                index++;
            }
            literal.append(text.charAt(index));
        }

        parts.add(literal.toString());
        return new TopicPattern(parts);
    }

    boolean matches(String name) {
        int last = parts.size() - 1;
        if (last == 0) {
            return name.equals(parts.get(0));
        }
        if (!name.startsWith(parts.get(0))) {
            return false;
        }

        // Between two stars, the leftmost match is as good as any other.
        int position = parts.get(0).length();
        for (String part : parts.subList(1, last)) {
            int start = name.indexOf(part, position);
            if (start < 0) {
                return false;
            }
            position = start + part.length();
        }
        return name.substring(position).endsWith(parts.get(last));
    }
}
