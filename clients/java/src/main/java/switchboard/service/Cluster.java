package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/** HTTP APIs of one cluster, and single requests to them. */
final class Cluster {
    /** Request. The body and the key may be null. {@code changes}: it can have an effect. */
    record Request(String method, String path, String body, String idempotencyKey, boolean changes) { }

    final List<Endpoint> endpoints;
    final HttpClient http;
    final long deadlineMs;
    final long pushDeadlineMs;
    final long attemptMs;

    /** Index of the endpoint for the next request. It stays until that endpoint fails. */
    private final AtomicInteger preferred = new AtomicInteger();
    private final Set<Consumer<String>> open = ConcurrentHashMap.newKeySet();
    private volatile boolean isClosed;

    Cluster(ClusterSettings<?> settings) {
        endpoints = settings.apis.stream().map(api -> Endpoint.of(api, settings.key, settings.app)).toList();
        deadlineMs = settings.deadlineMs;
        pushDeadlineMs = settings.pushDeadlineMs;
        attemptMs = settings.attemptMs;

        HttpClient.Builder builder = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .connectTimeout(Duration.ofMillis(attemptMs));
        if (settings.sslContext != null) {
            builder.sslContext(settings.sslContext);
        }
        http = builder.build();
    }

    /** All endpoints, from the preferred one on. */
    List<Endpoint> inTurn() {
        List<Endpoint> turn = new ArrayList<>(endpoints);
        Collections.rotate(turn, -preferred.get());
        return turn;
    }

    /** Sends the next request to another process than this one. */
    void avoid(Endpoint endpoint) {
        preferred.updateAndGet(index -> endpoints.get(index) == endpoint ? (index + 1) % endpoints.size() : index);
    }

    boolean isClosed() {
        return isClosed;
    }

    void close() {
        isClosed = true;
        open.forEach(fail -> fail.accept("the client was closed"));
    }

    /**
     * Sends a request once. The future fails only with a {@link SwitchboardException}, and
     * cancelling it closes the connection.
     */
    CompletableFuture<JsonNode> send(Endpoint endpoint, Request request, long withinMs) {
        CompletableFuture<JsonNode> result = new CompletableFuture<>();
        SingleUseBody body = request.body == null ? null : new SingleUseBody(request.body);
        Consumer<String> fail = why -> {
            boolean mayHaveLeft = body == null || !body.withdraw();
            String code =
                    request.changes && mayHaveLeft ? SwitchboardException.UNKNOWN : SwitchboardException.UNAVAILABLE;
            result.completeExceptionally(new SwitchboardException(code, why));
        };

        open.add(fail);
        result.whenComplete((answer, error) -> open.remove(fail));
        if (isClosed) {
            fail.accept("the client was closed");
            return result;
        }

        CompletableFuture<HttpResponse<String>> exchange =
                http.sendAsync(build(endpoint, request, body), HttpResponse.BodyHandlers.ofString());
        // The timeout of a request would not cover the body of its response.
        Future<?> timer = Threads.after(withinMs, () -> fail.accept("no response within " + withinMs + " ms"));
        exchange.thenAccept(response -> read(response, request.changes, result)).exceptionally(error -> {
            // Without a body, only this error shows that the request has not left.
            if (body == null && unwrap(error) instanceof ConnectException) {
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

    private static HttpRequest build(Endpoint endpoint, Request request, SingleUseBody body) {
        HttpRequest.Builder builder = HttpRequest.newBuilder(URI.create(endpoint.url() + request.path));
        endpoint.headers().forEach(builder::header);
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

        if (error.getMessage() != null) {
            return error.getMessage();
        }
        return error instanceof ConnectException
                ? "the connection is refused, or the host is unreachable"
                : error.toString();
    }
}
