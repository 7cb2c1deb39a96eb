package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import switchboard.service.IncomingCall.Abort;

/**
 * Calls that wait for the answer of a socket. The statuses {@code gone}, {@code fenced},
 * {@code unsupported} and {@code busy} promise that nothing was written, so none of them follows
 * the start of {@code answerCall}.
 */
final class OpenCalls {
    /** Maximum open calls of one socket, as in the gateways of Switchboard. */
    private static final int PER_SOCKET_MAX = 512;

    private final Reactor reactor;
    private final Sockets sockets;
    private final int max;
    private final Map<Registration, Set<OpenCall>> bySocket = new HashMap<>();
    private int count;

    OpenCalls(Reactor reactor, Sockets sockets, int max) {
        this.reactor = reactor;
        this.sockets = sockets;
        this.max = max;
    }

    /** Passes a call to its client. Cancelling the future gives the call up. */
    CompletableFuture<ObjectNode> pass(JsonNode call, Trace trace, int bytesMax) {
        Registration socket = sockets.find(call.path("connection").asText());
        if (socket == null || !sockets.serves(socket)) {
            return CompletableFuture.completedFuture(status(socket == null ? "gone" : "fenced"));
        }
        if (!(socket.client instanceof Client.WithCalls client)) {
            return CompletableFuture.completedFuture(status("unsupported"));
        }
        if (count >= max || bySocket.getOrDefault(socket, Set.of()).size() >= PER_SOCKET_MAX) {
            return CompletableFuture.completedFuture(status("busy"));
        }

        OpenCall open = new OpenCall(socket, bytesMax);
        long timeoutMs = call.path("timeout_ms").asLong();
        IncomingCall incoming = new IncomingCall(Json.text(call, "id"), Json.text(call, "event"),
                call.path("data").asText("null"), Duration.ofMillis(timeoutMs), call.path("granted").asLong(),
                new CallContext(open.aborted, trace));

        open.begin(timeoutMs);
        if (!sockets.enqueue(socket, () -> open.run(client, incoming), incoming.json().length())) {
            open.result.complete(status("gone"));
        }
        return open.result;
    }

    void disconnect(Registration socket) {
        for (OpenCall call : List.copyOf(bySocket.getOrDefault(socket, Set.of()))) {
            call.abort(call.isStarted ? "disconnected" : "gone", Abort.DISCONNECTED);
        }
    }

    void disconnectAll() {
        List.copyOf(bySocket.keySet()).forEach(this::disconnect);
    }

    private static ObjectNode status(String status) {
        ObjectNode result = Json.object();
        result.putObject("call").put("status", status);
        return result;
    }

    private static ObjectNode answered(String field, Object value) {
        ObjectNode result = status("answered");
        ((ObjectNode) result.get("call")).putRawValue(field, Json.snapshot(value));
        return result;
    }

    private static ObjectNode failed(HandlerException error) {
        ObjectNode fields = Json.object().put("code", error.code()).put("message", error.getMessage());
        if (!error.json().equals("null")) {
            fields.putRawValue("data", new RawValue(error.json()));
        }
        return answered("error", fields);
    }

    private final class OpenCall {
        private final Registration socket;
        private final int bytesMax;
        private final CompletableFuture<ObjectNode> result = new CompletableFuture<>();
        /** Completes in the callback pool, because the application depends on it. */
        private final CompletableFuture<Abort> aborted = new CompletableFuture<>();
        private boolean isStarted;

        OpenCall(Registration socket, int bytesMax) {
            this.socket = socket;
            this.bytesMax = bytesMax;
        }

        void begin(long timeoutMs) {
            Reactor.Timer timer = reactor.timer();
            timer.start(timeoutMs, () -> abort("timeout", Abort.TIMEOUT));
            bySocket.computeIfAbsent(socket, key -> new HashSet<>()).add(this);
            count++;

            result.whenComplete((body, cancellation) -> {
                timer.stop();
                count--;
                bySocket.computeIfPresent(socket, (key, calls) -> {
                    calls.remove(this);
                    return calls.isEmpty() ? null : calls;
                });

                if (cancellation != null) {
                    Threads.callback(() -> aborted.complete(Abort.CANCELLED));
                }
            });
        }

        void abort(String status, Abort reason) {
            if (result.complete(status(status))) {
                Threads.callback(() -> aborted.complete(reason));
            }
        }

        /** Runs in the turn of the socket. */
        void run(Client.WithCalls client, IncomingCall incoming) {
            synchronized (reactor) {
                if (!sockets.serves(socket)) {
                    result.complete(status("fenced"));
                }
                if (result.isDone()) {
                    return;
                }
                isStarted = true;
            }

            try {
                CompletableFuture<?> reply = client.answerCall(incoming);
                reply.whenComplete(this::finish);
                aborted.thenRun(() -> reply.cancel(false));
            } catch (IOException | RuntimeException | Error error) {
                finish(null, error);
            }
        }

        private void finish(Object reply, Throwable error) {
            ObjectNode body = bodyOf(reply, Cluster.unwrap(error));
            boolean fits = Names.bytes(Json.write(body)) <= bytesMax;
            ObjectNode fitting = fits
                    ? body
                    : failed(new HandlerException("too_large", "the answer exceeds " + bytesMax + " bytes"));
            reactor.execute(() -> result.complete(fitting));
        }

        private ObjectNode bodyOf(Object reply, Throwable error) {
            if (error instanceof HandlerException failure) {
                return failed(failure);
            }
            if (error != null) {
                if (!(error instanceof CancellationException) && !aborted.isDone()) {
                    sockets.report(error);
                }
                return status("disconnected");
            }

            try {
                return answered("reply", reply);
            } catch (IllegalArgumentException invalid) {
                return failed(new HandlerException("invalid", invalid.getMessage()));
            }
        }
    }
}
