package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;

/**
 * Clock of the carrier of one stream, for the cutoffs of broadcasts.
 *
 * <p>A frame can wait in a buffer for seconds, and must not reach a client that has subscribed
 * meanwhile. Every estimate errs towards a later cutoff, which costs nobody a message. Local times
 * are those of {@link Threads#now}.
 */
final class RemoteClock {
    /** Local time that never comes. */
    static final long NEVER = Long.MAX_VALUE;

    /** As for leases, one clock may run at 0.8 of the rate of another. */
    private static final double RATE_RATIO_MAX = 1.25;

    /** The carrier's times are unsigned 64-bit numbers, which can exceed a {@code long}. */
    private record Reading(double remoteMs, long arrivedAt) { }

    /** Reading with the least delay, or null. */
    private Reading best;

    /** Takes the field {@code clock} of a frame, which may be missing. */
    void observe(JsonNode remoteMs, long arrivedAt) {
        if (remoteMs.isNumber() && arrivedAt <= local(remoteMs)) {
            best = new Reading(remoteMs.asDouble(), arrivedAt);
        }
    }

    /**
     * Latest local time at which the carrier's clock shows the time in this field. It is
     * {@link #NEVER} for a missing field, and before the first reading.
     */
    long local(JsonNode remoteMs) {
        if (best == null || !remoteMs.isNumber()) {
            return NEVER;
        }

        double distanceMs = remoteMs.asDouble() - best.remoteMs;
        double localDistanceMs = distanceMs > 0 ? distanceMs * RATE_RATIO_MAX : distanceMs;
        return (long) Math.ceil(best.arrivedAt + localDistanceMs);
    }
}
