package switchboard.service;

/**
 * Snapshot of a registry, for a health check and for metrics.
 *
 * @param healthy whether the registry is connected and its lease holds
 * @param session ID of the latest session, or null
 * @param carrier name of the gateway that has the stream, or null
 * @param error text of the latest cause while the registry is not connected, or null
 * @param pendingChanges registrations, joins and leaves without an answer
 * @param queuedPushes outgoing pushes without a result
 * @param queuedWrites deliveries that wait for their sockets
 * @param reconnects total of the streams after the first one
 * @param droppedWrites total of the deliveries that found a full queue, or no lease
 */
public record Status(State state, boolean healthy, String session, String carrier, String error, int registrations,
        int pendingChanges, int queuedPushes, long queuedPushBytes, long queuedWrites, long reconnects,
        long droppedWrites) {
    /** Relation to the cluster. {@code CONNECTING} lasts until the first session. */
    public enum State { CONNECTING, CONNECTED, DISCONNECTED, CLOSED }
}
