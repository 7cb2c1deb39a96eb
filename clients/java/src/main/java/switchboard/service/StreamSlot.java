package switchboard.service;

/** Current stream of one address, and the choice between a stream and the HTTP routes. */
final class StreamSlot {
    /** Time within which a second attempt opens a stream. A single call does without one. */
    private static final long RECENT_MS = 5000;

    private final Endpoint endpoint;
    private ServiceStream stream;
    private long recentUntil = Long.MIN_VALUE;

    StreamSlot(Endpoint endpoint) {
        this.endpoint = endpoint;
    }

    /** Stream for an attempt that begins now, or null if the attempt has to use its route. */
    synchronized ServiceStream forAttempt(Cluster cluster, long now) {
        boolean followsAnother = now < recentUntil;
        recentUntil = now + RECENT_MS;

        if (stream != null && stream.takesFrames(now)) {
            return stream;
        }
        if (!followsAnother || cluster.isClosed() || stream != null && now < stream.replaceableAt()) {
            return null;
        }

        stream = new ServiceStream(cluster, endpoint);
        stream.open();
        return stream;
    }
}
