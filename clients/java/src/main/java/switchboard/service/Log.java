package switchboard.service;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/** Log of one registry: a line for each cause, written off the thread of the stream. */
final class Log {
    private static final System.Logger LOGGER = System.getLogger("switchboard");

    /** Minimum time between two lines about single events of one kind. */
    private static final long QUIET_MS = 10_000;

    private final SerialQueue lines = new SerialQueue(Throwable::printStackTrace);
    private final Set<String> reported = new HashSet<>();
    private final Map<String, Long> quietUntil = new HashMap<>();

    /** Reports a lasting fault, once until the recovery. */
    synchronized void lastingFault(String kind, String message) {
        if (reported.add(kind)) {
            write(Level.WARNING, message, null);
        }
    }

    synchronized boolean hasLastingFault() {
        return !reported.isEmpty();
    }

    synchronized void recovery(String message) {
        reported.clear();
        write(Level.INFO, message, null);
    }

    /** Reports a single event, such as a refused push. */
    void event(String kind, String message) {
        if (isDue(kind)) {
            write(Level.WARNING, message, null);
        }
    }

    /** Writes a line whose rate the caller limits. */
    void warning(String message) {
        write(Level.WARNING, message, null);
    }

    void failure(String where, Throwable error) {
        if (isDue(where)) {
            write(Level.ERROR, where + " has failed", error);
        }
    }

    private synchronized boolean isDue(String kind) {
        long now = Threads.now();
        if (now < quietUntil.getOrDefault(kind, now)) {
            return false;
        }

        quietUntil.put(kind, now + QUIET_MS);
        return true;
    }

    private void write(Level level, String message, Throwable error) {
        lines.offer(() -> LOGGER.log(level, "Switchboard: " + message, error), message.length());
    }
}
