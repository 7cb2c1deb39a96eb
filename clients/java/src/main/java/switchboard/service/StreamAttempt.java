package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** One attempt of a request on a stream. It ends as an attempt over HTTP would. */
final class StreamAttempt {
    /** Value of the header that the routes send with 429 and 503, and that frames lack. */
    private static final Duration RETRY_AFTER = Duration.ofSeconds(1);

    final StreamRequest request;
    final long dueAt;
    /** Its stages never block or call the application. */
    final CompletableFuture<JsonNode> result = new CompletableFuture<>();

    private final long withinMs;
    private boolean wasRerouted;

    StreamAttempt(StreamRequest request, long now, long withinMs) {
        this.request = request;
        this.dueAt = now + withinMs;
        this.withinMs = withinMs;
    }

    void responded(int status, JsonNode body) {
        if (status / 100 == 2) {
            result.complete(body);
        } else {
            Duration retryAfter = status == 429 || status == 503 ? RETRY_AFTER : Duration.ZERO;
            result.completeExceptionally(SwitchboardException.of(status, body, request.changes(), retryAfter));
        }
    }

    void fail(String why, boolean mayHaveArrived) {
        result.completeExceptionally(SwitchboardException.unanswered(why, request.changes() && mayHaveArrived));
    }

    /** Fails the attempt, and returns true, if its time is over. */
    boolean expires(long now, boolean wasWritten) {
        if (now >= dueAt) {
            fail("no response within " + withinMs + " ms", wasWritten);
        }
        return now >= dueAt;
    }

    /** Whether an attempt that is not written yet is neither cancelled nor expired. */
    boolean isWanted(long now) {
        return !expires(now, false) && !result.isDone();
    }

    /** Continues after a stream has not written the frame: on one more stream, then over HTTP. */
    void reroute(Cluster cluster, Endpoint endpoint) {
        long now = Threads.now();
        if (!isWanted(now)) {
            return;
        }

        try {
            ServiceStream stream = wasRerouted ? null : endpoint.streamSlot.forAttempt(cluster, now);
            wasRerouted = true;
            if (stream == null) {
                follow(cluster.send(endpoint, request.route().get(), dueAt - now));
            } else {
                stream.add(this);
            }
        } catch (RuntimeException error) {
            result.completeExceptionally(error);
        }
    }

    private void follow(CompletableFuture<JsonNode> exchange) {
        exchange.handle((answer, error) ->
                error == null ? result.complete(answer) : result.completeExceptionally(error));
        result.handle((answer, error) -> exchange.cancel(true));
    }
}
