package switchboard.service;

import com.fasterxml.jackson.databind.util.RawValue;

/** Check of the Jackson that the application has chosen. */
final class Jackson {
    private Jackson() { }

    /** Refuses a version without {@code RawValue}, in which every payload travels. */
    static void require() {
        try {
            new RawValue("");
        } catch (NoClassDefFoundError missing) {
            throw new IllegalStateException("Switchboard needs com.fasterxml.jackson.core:jackson-databind 2.14 or a"
                    + " later 2.x, and this program has a version before 2.6", missing);
        }
    }
}
