package switchboard.service;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;

/** Secrets and keys that come as the content of a file. The program has the same grammar. */
final class SecretFile {
    /** Comment, or white space at either end of a line. */
    private static final Pattern PADDING = Pattern.compile("(?Us)(^|\\s+)#.*|^\\s+(?![\\s#])|\\s+\\z");
    private static final Pattern SPACE = Pattern.compile("(?U)\\s");

    /** Mark of a line that is no secret. */
    private record Flaw(String mark, String cause) { }

    private static final List<Flaw> FLAWS = List.of(
            new Flaw("\\p{Cc}", "has a control character"),
            new Flaw("^([\"']).*\\1$", "stands in quotation marks; remove them"),
            new Flaw("^(;|//|-----|\\{\\{|\\$\\{|<%)|:$",
                    "looks like a heading or a placeholder; begin a comment with #"),
            new Flaw("^[^\\p{IsAlphabetic}\\p{N}]*$", "has no letter or digit; begin a comment with #"));

    private SecretFile() { }

    /**
     * Secret that signs. Text with a line break is the content of a file, and anything else is the
     * secret itself.
     */
    static byte[] first(byte[] value, int bytesMin) {
        String text = new String(value, StandardCharsets.UTF_8);
        boolean isText = Arrays.equals(value, text.getBytes(StandardCharsets.UTF_8));
        if (isText && text.contains("\n")) {
            return read("secret", text, bytesMin).get(0).getBytes(StandardCharsets.UTF_8);
        }

        if (value.length < bytesMin) {
            throw new IllegalArgumentException("secret: at least " + bytesMin + " bytes");
        }
        return value;
    }

    /** Key for the API, from its text or from the content of its file. It may be null. */
    static String key(String value) {
        if (value == null || !value.contains("\n")) {
            return value;
        }

        List<String> keys = read("key", value, 0);
        if (keys.size() > 1) {
            throw new IllegalArgumentException("key: the file has several keys; leave only one");
        }
        return keys.get(0);
    }

    /** An error names the number of a line, and never its text. */
    private static List<String> read(String setting, String text, int bytesMin) {
        List<String> lines = Arrays.stream(text.replaceFirst("^\\x{FEFF}", "").split("\n"))
                .map(line -> PADDING.matcher(line).replaceAll("")).toList();
        List<String> secrets = lines.stream().filter(line -> !line.isEmpty()).toList();
        if (secrets.isEmpty()) {
            throw new IllegalArgumentException(setting + ": the file has no secret; # begins a comment");
        }

        for (String secret : secrets) {
            String flaw = flawOf(secret, bytesMin, secrets.size() > 1);
            if (flaw != null) {
                throw new IllegalArgumentException(setting + ": line " + (lines.indexOf(secret) + 1) + " " + flaw);
            }
        }
        return secrets;
    }

    /** Null for a secret. */
    private static String flawOf(String line, int bytesMin, boolean hasOthers) {
        for (Flaw flaw : FLAWS) {
            if (Pattern.compile(flaw.mark).matcher(line).find()) {
                return flaw.cause;
            }
        }

        if (Names.bytes(line) < bytesMin) {
            return "has fewer than " + bytesMin + " bytes";
        }
        if (hasOthers && SPACE.matcher(line).find()) {
            return "has white space beside other secrets; begin a comment with #";
        }
        return null;
    }
}
