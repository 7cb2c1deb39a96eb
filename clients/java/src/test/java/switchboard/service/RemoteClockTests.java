package switchboard.service;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.LongNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import org.junit.jupiter.api.Test;

/** Conversion of a carrier's clock. */
final class RemoteClockTests {
    private final RemoteClock clock = new RemoteClock();

    @Test
    void delayedReadingsAreIgnored() {
        clock.observe(ms(5000), 100);
        clock.observe(ms(5400), 9000);
        assertEquals(600, clock.local(ms(5400)));
        assertEquals(102, clock.local(ms(5001)));

        clock.observe(ms(14_000), 9100);
        assertEquals(8100, clock.local(ms(13_000)));
        assertEquals(9100, clock.local(ms(14_000)));
    }

    /** {@code System.nanoTime} may be negative. */
    @Test
    void slowCarrierMakesNoFrameLate() {
        for (long passedMs = 0; passedMs < 3_600_000; passedMs += 500) {
            long now = passedMs - 1_000_000;
            JsonNode remoteMs = ms(passedMs * 4 / 5);
            assertTrue(clock.local(remoteMs) >= now);
            clock.observe(remoteMs, now);
        }
    }

    @Test
    void cutoffNeedsReadingAndField() {
        clock.observe(MissingNode.getInstance(), 50);
        assertEquals(RemoteClock.NEVER, clock.local(ms(5000)));

        clock.observe(ms(5000), 100);
        assertEquals(RemoteClock.NEVER, clock.local(MissingNode.getInstance()));
    }

    @Test
    void noTimeOverflows() {
        clock.observe(ms(0), 7);
        assertEquals(RemoteClock.NEVER, clock.local(ms(Long.MAX_VALUE)));
        assertEquals(RemoteClock.NEVER, clock.local(Json.read("18446744073709551615")));
    }

    private static JsonNode ms(long time) {
        return LongNode.valueOf(time);
    }
}
