package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Collectors;

/**
 * Attempts of one request at one process after another, until it has a result or its deadline
 * passes. The steps run one at a time, in the callback pool.
 */
abstract class Attempts<T> {
    private static final long PAUSE_MS_FIRST = 50;
    private static final long PAUSE_MS_MAX = 2000;

    final Cluster cluster;
    final CompletableFuture<T> result = new CompletableFuture<>();

    private final long deadline;
    private final Map<Endpoint, String> messages = new LinkedHashMap<>();
    private Iterator<Endpoint> turn;
    private int round;
    private volatile CompletableFuture<JsonNode> attempt;

    Attempts(Cluster cluster, long withinMs) {
        this.cluster = cluster;
        this.deadline = Threads.now() + withinMs;
    }

    abstract CompletableFuture<JsonNode> send(Endpoint endpoint);

    abstract T answered(JsonNode answer);

    /** Notes a failure. Another attempt follows unless this method throws or sets the result. */
    abstract void failed(Endpoint endpoint, SwitchboardException error);

    /** Minimum pause before the next round; {@code Long.MAX_VALUE} if it would be of no use. */
    abstract long pauseMs();

    abstract T exhausted();

    /** Pause with jitter that doubles with each earlier round. */
    static long backoff(long firstMs, int round) {
        long ms = Math.min(firstMs << Math.min(round, 16), PAUSE_MS_MAX);
        return ThreadLocalRandom.current().nextLong(ms / 2, ms + 1);
    }

    final CompletableFuture<T> start() {
        if (cluster.isClosed()) {
            return CompletableFuture.failedFuture(new IllegalStateException("the client is closed"));
        }

        result.whenComplete((value, error) -> abandon());
        step(this::beginRound);
        return result;
    }

    final long leftMs() {
        return deadline - Threads.now();
    }

    /** Latest failure at each process. */
    final String messages() {
        return messages.entrySet().stream().map(one -> one.getKey() + ": " + one.getValue())
                .collect(Collectors.joining("; "));
    }

    private void beginRound() {
        CompletableFuture<Void> lookup = round == 0 ? cluster.endpoints.recent() : cluster.endpoints.refresh(true);
        if (lookup.isDone()) {
            beginTurn();
            return;
        }

        // A slow lookup leaves half of the time to the addresses that are known.
        Threads.completeAfter(leftMs() / 2, lookup);
        lookup.thenRunAsync(() -> step(this::beginTurn), Threads::callback);
    }

    private void beginTurn() {
        turn = cluster.endpoints.forRequest().iterator();
        next();
    }

    private void next() {
        Endpoint endpoint = turn.next();
        attempt = send(endpoint);
        // Unlike `whenComplete`, `handle` wraps no error in a further exception.
        attempt.handle((answer, error) -> {
            Threads.callback(() -> step(() -> ended(endpoint, answer, error)));
            return null;
        });

        if (result.isDone()) {
            abandon();
        }
    }

    private void ended(Endpoint endpoint, JsonNode answer, Throwable error) {
        if (error == null) {
            result.complete(answered(answer));
        } else if (error instanceof SwitchboardException failure) {
            messages.put(endpoint, failure.getMessage());
            failed(endpoint, failure);
            step(this::proceed);
        } else {
            result.completeExceptionally(error);
        }
    }

    private void proceed() {
        long pause = 0;
        if (!turn.hasNext()) {
            pause = Math.max(backoff(PAUSE_MS_FIRST, round), pauseMs());
            round++;
        }

        if (cluster.isClosed() || pause >= leftMs()) {
            // Silent addresses can use up the deadline of every request within its first round.
            if (!cluster.isClosed()) {
                cluster.endpoints.refresh(true);
            }
            result.complete(exhausted());
        } else if (turn.hasNext()) {
            next();
        } else {
            Threads.after(pause, () -> Threads.callback(() -> step(this::resume)));
        }
    }

    private void resume() {
        if (cluster.isClosed() || leftMs() <= 0) {
            result.complete(exhausted());
        } else {
            beginRound();
        }
    }

    private void step(Runnable step) {
        try {
            if (!result.isDone()) {
                step.run();
            }
        } catch (RuntimeException error) {
            result.completeExceptionally(error);
        }
    }

    private void abandon() {
        CompletableFuture<JsonNode> latest = attempt;
        if (latest != null && !latest.isDone()) {
            latest.cancel(true);
        }
    }
}
