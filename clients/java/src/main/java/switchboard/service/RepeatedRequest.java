package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** Attempts of a request that is safe to repeat. */
final class RepeatedRequest<T> extends Attempts<T> {
    /** Conversion of a response. {@code lost}: an earlier attempt may have taken effect. */
    interface Reader<T> {
        T read(JsonNode answer, boolean lost);
    }

    private final Operation request;
    private final long waitMs;
    private final Reader<T> reader;
    private final Function<SwitchboardException, T> recovery;
    private boolean lost;
    private long retryAfterMs;

    /** {@code waitMs} is the time that the request asks the cluster to wait. */
    RepeatedRequest(Cluster cluster, Operation request, long deadlineMs, long waitMs, Reader<T> reader,
            Function<SwitchboardException, T> recovery) {
        super(cluster, deadlineMs + waitMs);
        this.request = request;
        this.waitMs = waitMs;
        this.reader = reader;
        this.recovery = recovery;
    }

    static <T> T rethrow(SwitchboardException error) {
        throw error;
    }

    @Override
    CompletableFuture<JsonNode> send(Endpoint endpoint) {
        return request.send(cluster, endpoint, Math.max(1, Math.min(leftMs(), cluster.attemptMs + waitMs)));
    }

    @Override
    T answered(JsonNode answer) {
        return reader.read(answer, lost);
    }

    @Override
    void failed(Endpoint endpoint, SwitchboardException error) {
        if (!error.isTransient()) {
            // After a lost response, not even `offline` proves that the request had no effect.
            result.complete(lost ? exhausted() : recovery.apply(error));
            return;
        }

        cluster.endpoints.avoid(endpoint);
        lost |= error.code().equals(SwitchboardException.UNKNOWN);
        retryAfterMs = Math.max(retryAfterMs, error.retryAfter().toMillis());
    }

    @Override
    long pauseMs() {
        long pause = retryAfterMs;
        retryAfterMs = 0;
        return pause;
    }

    @Override
    T exhausted() {
        if (lost) {
            String message = messages() + "; the request may have taken effect";
            return recovery.apply(new SwitchboardException(SwitchboardException.UNKNOWN, message));
        }
        return recovery.apply(new SwitchboardException(SwitchboardException.UNAVAILABLE, messages()));
    }
}
