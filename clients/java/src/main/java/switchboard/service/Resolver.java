package switchboard.service;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;

/**
 * Blocking lookups of one host name, one at a time.
 *
 * <p>The JVM caches an answer for 30 s, which is three leases, and has no way to drop one entry.
 * But its cache tells capitals from small letters, and DNS does not. So when all cached addresses
 * have failed, another spelling of the name gets a new answer.
 */
final class Resolver {
    /** Number of spellings. At one in each second, they outlast their entries in the cache. */
    private static final int SPELLINGS = 63;
    private static final long SPELLING_MS = 1000;

    /** {@code cached} is what {@code HttpClient} gets, and {@code all} adds newer addresses. */
    record Answer(List<InetAddress> cached, List<InetAddress> all) { }

    private final String name;
    /** Spelling with an answer that is ahead of the cache, or null. */
    private String spelling;

    Resolver(String name) {
        this.name = name;
    }

    Answer resolve(boolean distrustsCache) {
        if (distrustsCache) {
            spelling = respelled(1 + Math.floorMod(Threads.now() / SPELLING_MS, SPELLINGS));
        }

        List<InetAddress> cached = lookUp(name);
        List<InetAddress> newer = spelling == null ? List.of() : lookUp(spelling);
        if (cached.containsAll(newer)) {
            spelling = null;
        }
        return new Answer(cached, Stream.concat(cached.stream(), newer.stream()).distinct().toList());
    }

    /** Name in which each bit of the number chooses the case of one letter. */
    private String respelled(int number) {
        char[] characters = name.toLowerCase(Locale.ROOT).toCharArray();
        int bits = number;
        for (int index = 0; index < characters.length; index++) {
            if (Character.isLetter(characters[index])) {
                if (bits % 2 == 1) {
                    characters[index] = Character.toUpperCase(characters[index]);
                }
                bits /= 2;
            }
        }
        return new String(characters);
    }

    private static List<InetAddress> lookUp(String name) {
        try {
            return List.of(InetAddress.getAllByName(name));
        } catch (UnknownHostException unknown) {
            return List.of();
        }
    }
}
