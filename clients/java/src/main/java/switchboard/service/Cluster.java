package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/** HTTP APIs of one cluster, and single requests to them. */
final class Cluster {
    private static final HttpResponse.BodyHandler<String> TEXT = HttpResponse.BodyHandlers.ofString();

    /** Request. Body, key and trace may be null. {@code changes}: it can have an effect. */
    record Request(String method, String path, String body, boolean changes, String idempotencyKey, Trace trace)
            implements Operation {
        Request(String method, String path, String body, boolean changes) {
            this(method, path, body, changes, null, null);
        }

        @Override
        public CompletableFuture<JsonNode> send(Cluster cluster, Endpoint endpoint, long withinMs) {
            return cluster.send(endpoint, this, withinMs);
        }
    }

    final Endpoints endpoints;
    final long deadlineMs;
    final long pushDeadlineMs;
    final long attemptMs;

    /** Actions that end the open requests, streams and watches. */
    private final Set<Runnable> closers = ConcurrentHashMap.newKeySet();
    private volatile boolean isClosed;

    Cluster(ClusterSettings<?> settings) {
        endpoints = new Endpoints(settings);
        deadlineMs = settings.deadlineMs;
        pushDeadlineMs = settings.pushDeadlineMs;
        attemptMs = settings.attemptMs;
    }

    /** Runs an action at the close, or at once after it. The action may run twice. */
    void addCloser(Runnable closer) {
        closers.add(closer);
        if (isClosed) {
            closer.run();
        }
    }

    void removeCloser(Runnable closer) {
        closers.remove(closer);
    }

    boolean isClosed() {
        return isClosed;
    }

    void close() {
        isClosed = true;
        closers.forEach(Runnable::run);
        endpoints.close();
    }

    /**
     * Sends a request once. The future fails only with a {@link SwitchboardException}, and
     * cancelling it closes the connection.
     */
    CompletableFuture<JsonNode> send(Endpoint endpoint, Request request, long withinMs) {
        return send(endpoint, request, withinMs, null);
    }

    /** The same. Unless {@code lines} is null, it gets the body of a success, without a limit. */
    CompletableFuture<JsonNode> send(Endpoint endpoint, Request request, long withinMs, Lines lines) {
        CompletableFuture<JsonNode> result = new CompletableFuture<>();
        SingleUseBody body = request.body == null ? null : new SingleUseBody(request.body);
        Consumer<String> fail = why -> {
            boolean mayHaveLeft = body == null || !body.withdraw();
            result.completeExceptionally(SwitchboardException.unanswered(why, request.changes && mayHaveLeft));
        };

        Runnable closer = () -> fail.accept("the client was closed");
        addCloser(closer);
        result.whenComplete((answer, error) -> removeCloser(closer));
        if (result.isDone()) {
            return result;
        }

        HttpRequest built = build(endpoint.api, request, body, lines != null);
        HttpResponse.BodyHandler<String> reader =
                head -> lines != null && head.statusCode() == 200 ? lines : TEXT.apply(head);
        CompletableFuture<HttpResponse<String>> exchange = endpoint.exchange(http -> http.sendAsync(built, reader));

        // The timeout of a request would not cover the body of its response.
        Future<?> timer = Threads.after(withinMs, () -> fail.accept("no response within " + withinMs + " ms"));
        exchange.thenAccept(response -> read(response, request.changes, result)).exceptionally(error -> {
            // Without a body, only this error shows that the request has not left.
            if (body == null && isUnconnected(unwrap(error))) {
                result.completeExceptionally(
                        new SwitchboardException(SwitchboardException.UNAVAILABLE, describe(error)));
            } else {
                fail.accept(describe(error));
            }
            return null;
        });

        result.whenComplete((answer, error) -> {
            timer.cancel(false);
            if (!exchange.isDone()) {
                exchange.cancel(true);
            }
        });
        return result;
    }

    private static boolean isUnconnected(Throwable error) {
        return error instanceof ConnectException || error instanceof HttpConnectTimeoutException
                || Tunnel.isRefusal(error);
    }

    private static HttpRequest build(Api api, Request request, SingleUseBody body, boolean wantsLines) {
        HttpRequest.Builder builder = HttpRequest.newBuilder(URI.create(api.url() + request.path));
        api.headers().forEach(builder::header);
        if (wantsLines) {
            builder.header("Accept", "application/x-ndjson");
        }
        if (request.trace != null) {
            request.trace.forEach(builder::header);
        }
        if (request.idempotencyKey != null) {
            builder.header("Idempotency-Key", request.idempotencyKey);
        }

        if (body != null) {
            builder.header("Content-Type", "application/json").method(request.method, body);
        } else if (request.method.equals("DELETE")) {
            builder.DELETE();
        }
        return builder.build();
    }

    private static void read(HttpResponse<String> response, boolean changes, CompletableFuture<JsonNode> result) {
        int status = response.statusCode();
        if (status / 100 == 2) {
            JsonNode answer = status == 204 ? Json.object() : Json.read(response.body());
            if (!answer.isObject()) {
                throw new IllegalArgumentException("a response that is not from Switchboard");
            }
            result.complete(answer);
            return;
        }

        Duration retryAfter = response.headers().firstValue("Retry-After").filter(text -> text.matches("\\d{1,6}"))
                .map(text -> Duration.ofSeconds(Long.parseLong(text))).orElse(Duration.ZERO);
        JsonNode body = SwitchboardException.bodyOf(status, response.body());
        result.completeExceptionally(SwitchboardException.of(status, body, changes, retryAfter));
    }

    static Throwable unwrap(Throwable error) {
        return error instanceof CompletionException && error.getCause() != null ? error.getCause() : error;
    }

    /** Text of an error. Those of failed connections have no message. */
    static String describe(Throwable wrapped) {
        Throwable error = unwrap(wrapped);
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof UnresolvedAddressException) {
                return "the host name is unknown";
            }
        }

        if (error.getMessage() != null && !Tunnel.isRefusal(error)) {
            return error.getMessage();
        }
        return isUnconnected(error)
                ? "the connection is refused, or the host is unreachable"
                : error.toString();
    }
}
