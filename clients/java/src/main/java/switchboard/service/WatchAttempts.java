package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.concurrent.CompletableFuture;

/** Attempts to open one stream of a watch. Cancelling the result closes the connection. */
final class WatchAttempts extends Attempts<Lines> {
    private final Cluster.Request request;
    private Lines latest;
    private long retryAfterMs;

    WatchAttempts(Cluster cluster, WatchOptions options) {
        super(cluster, cluster.deadlineMs);
        this.request = new Cluster.Request("GET", "/v1/watch" + options.query(), null, false);
    }

    @Override
    CompletableFuture<JsonNode> send(Endpoint endpoint) {
        Lines lines = new Lines(endpoint);
        latest = lines;
        result.whenComplete((chosen, error) -> {
            if (chosen != lines) {
                lines.close();
            }
        });

        return cluster.send(endpoint, request, cluster.attemptMs, lines);
    }

    @Override
    Lines answered(JsonNode answer) {
        return latest;
    }

    @Override
    void failed(Endpoint endpoint, SwitchboardException error) {
        if (!error.isTransient()) {
            throw error;
        }

        cluster.endpoints.avoid(endpoint);
        retryAfterMs = error.retryAfter().toMillis();
    }

    @Override
    long pauseMs() {
        return retryAfterMs;
    }

    @Override
    Lines exhausted() {
        throw new SwitchboardException(SwitchboardException.UNAVAILABLE, messages());
    }
}
