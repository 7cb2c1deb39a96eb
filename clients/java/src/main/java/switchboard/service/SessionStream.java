package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.net.http.WebSocket;
import java.net.http.WebSocketHandshakeException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** One WebSocket to a carrier: its requests, its deliveries with their credit, and its silence. */
final class SessionStream {
    /** Room in a frame for the fields around a body. */
    static final int ENVELOPE_BYTES = 128;

    /** Delay of an acknowledgement, within which a result usually takes its place. */
    private static final long ACK_MS = 20;

    /** Limits that a carrier names in its first frame. */
    record Limits(long heartbeatMs, int frameBytesMax, int pushesMax, int pushBytesMax) {
        static Limits of(JsonNode hello) {
            return new Limits(hello.path("heartbeat_ms").asLong(), hello.path("frame_bytes_max").asInt(),
                    hello.path("pushes_max").asInt(), hello.path("push_bytes_max").asInt());
        }

        /** Time without a frame after which the carrier counts as silent. */
        long silenceMs() {
            return heartbeatMs * 5 / 2;
        }
    }

    /** Receiver of a response. It is never called after the stream has closed. */
    interface Responder {
        void responded(int status, JsonNode body);
    }

    /** Owner of a stream. */
    interface Listener {
        void helloReceived(SessionStream stream);

        /** Result of a delivery or a query. The stream cancels it if the sender gives up. */
        CompletableFuture<ObjectNode> handleRequest(JsonNode frame, byte[] payload, RemoteClock clock, int bytesMax);

        /** Takes the body of a frame about watched rooms. */
        void takeMembers(JsonNode notice);

        /** The carrier has asked for a move, or is silent. */
        void needsReplacement(SessionStream stream);

        /** The carrier wants all earlier streams closed. */
        void cutOver(SessionStream stream);

        /** {@code code} is the HTTP status of a refusal, a close code, or 0. */
        void closed(SessionStream stream, int code, String reason);
    }

    final Endpoint endpoint;

    /** Whether the carrier wants the session to leave. */
    boolean isMoving;
    /** Whether the session is over, or has a later attachment. */
    boolean isFenced;
    /** Whether a response has refused the key or its app. */
    boolean isKeyRefused;

    private final Reactor reactor;
    private final Log log;
    private final Listener listener;
    private final Frames frames = new Frames(new Events());
    private final RemoteClock clock = new RemoteClock();
    private final Reactor.Timer silence;
    private final Reactor.Timer ack;
    private final Map<Long, Responder> requests = new HashMap<>();
    private final Map<Long, CompletableFuture<ObjectNode>> unanswered = new HashMap<>();
    private FrameWriter writer;
    private Limits limits;
    private String gateway;
    private long requestId;
    private long read;
    private long acknowledged;
    private boolean isSilent;
    private boolean isClosed;

    SessionStream(Reactor reactor, Log log, Endpoint endpoint, Listener listener) {
        this.reactor = reactor;
        this.log = log;
        this.endpoint = endpoint;
        this.listener = listener;
        this.silence = reactor.timer();
        this.ack = reactor.timer();
    }

    /** Only {@code withinMs} ends a handshake without a response; {@link #close} can't. */
    void open(String description, long withinMs) {
        endpoint.openStream("", Map.of(Description.HEADER, description), withinMs, frames).exceptionally(error -> {
            reactor.execute(() -> refused(Cluster.unwrap(error)));
            return null;
        });
    }

    private void refused(Throwable error) {
        if (error instanceof WebSocketHandshakeException refusal) {
            int status = refusal.getResponse().statusCode();
            String text = Objects.toString(refusal.getResponse().body(), "");
            refuse(status, SwitchboardException.bodyOf(status, text), SwitchboardException.ownBody(text) != null);
        } else {
            close(0, Cluster.describe(error));
        }
    }

    /** Closes the stream after a response. A proxy may answer 404 during an outage. */
    void refuse(int status, JsonNode body, boolean isFromCluster) {
        isKeyRefused = status == 401 || status == 403 || status == 404 && isFromCluster;
        close(status, describe(status, body));
    }

    static String describe(int status, JsonNode body) {
        JsonNode error = body.path("error");
        return status + " " + error.path("code").asText() + ": " + error.path("message").asText();
    }

    Limits limits() {
        return limits;
    }

    /** Name of the carrier. */
    String gateway() {
        return gateway;
    }

    boolean isSilent() {
        return isSilent;
    }

    void request(String type, JsonNode body, Responder responder) {
        writer.send(envelope(type, null, Json.write(body), responder));
    }

    void unwatch(long number) {
        writer.send("{\"type\":\"unwatch\",\"watch\":" + number + "}");
    }

    void sync(JsonNode body, Responder responder) {
        writer.sendWithClock(envelope("sync", null, Json.write(body), responder));
    }

    /** {@code began} is a time of {@link Threads#uptime}, or null. */
    void push(Long began, String body, byte[] payload, Responder responder) {
        writer.sendPush(envelope("push", began, body, responder), payload);
    }

    private String envelope(String type, Long began, String body, Responder responder) {
        requests.put(++requestId, responder);
        String beganField = began == null ? "" : ",\"began\":" + began;
        return "{\"type\":\"" + type + "\",\"id\":" + requestId + beganField + ",\"body\":" + body + "}";
    }

    void close(int code, String reason) {
        if (isClosed) {
            return;
        }

        isClosed = true;
        silence.stop();
        ack.stop();
        requests.clear();
        if (writer != null) {
            writer.abort();
        }

        List.copyOf(unanswered.values()).forEach(result -> result.cancel(false));
        listener.closed(this, code, reason);
    }

    private void handle(JsonNode frame, byte[] payload) {
        isSilent = false;

        switch (frame.path("type").asText()) {
            case "hello" -> greet(frame);
            case "response" -> {
                Responder responder = requests.remove(frame.path("re").asLong());
                if (responder != null) {
                    responder.responded(frame.path("status").asInt(), frame.path("body"));
                }
            }
            case "cancel" -> {
                CompletableFuture<ObjectNode> result = unanswered.get(frame.path("re").asLong());
                if (result != null) {
                    result.cancel(false);
                }
            }
            case "move" -> {
                isMoving = true;
                listener.needsReplacement(this);
            }
            case "member" -> listener.takeMembers(frame.path("body"));
            case "cutover" -> listener.cutOver(this);
            default -> {
                if (frame.has("seq") && limits != null) {
                    answer(frame.get("seq").asLong(), frame, payload);
                }
            }
        }
    }

    private void greet(JsonNode hello) {
        if (limits == null) {
            gateway = Json.text(hello, "gateway");
            limits = Limits.of(hello);
            watchSilence();
            listener.helloReceived(this);
        }
    }

    private void watchSilence() {
        long leftMs = frames.heardAt() + limits.silenceMs() - Threads.now();
        silence.expect(leftMs > 0 ? leftMs : limits.heartbeatMs, this::watchSilence);

        if (leftMs <= 0) {
            isSilent = true;
            listener.needsReplacement(this);
        }
    }

    private void answer(long seq, JsonNode frame, byte[] payload) {
        read = seq;
        if (!ack.isRunning()) {
            ack.start(ACK_MS, this::acknowledge);
        }

        CompletableFuture<ObjectNode> result =
                listener.handleRequest(frame, payload, clock, limits.frameBytesMax - ENVELOPE_BYTES);
        unanswered.put(seq, result);
        result.whenComplete((answer, cancellation) -> {
            unanswered.remove(seq);
            if (answer != null && !isClosed) {
                acknowledged = Math.max(acknowledged, seq);
                writer.send("{\"type\":\"result\",\"re\":" + seq + ",\"body\":" + fitting(Json.write(answer)) + "}");
            }
        });
    }

    /** A frame above the limit would close the stream. */
    private String fitting(String body) {
        if (Names.bytes(body) <= limits.frameBytesMax - ENVELOPE_BYTES) {
            return body;
        }

        log.event("result",
                "a result is dropped, because it exceeds the frame size of " + limits.frameBytesMax + " bytes");
        return "{}";
    }

    private void acknowledge() {
        if (acknowledged < read) {
            acknowledged = read;
            writer.send("{\"type\":\"ack\",\"seq\":" + read + "}");
        }
    }

    /** Events of the WebSocket, moved to the reactor in their order. */
    private final class Events implements Frames.Handler {
        @Override
        public void opened(WebSocket socket) {
            reactor.execute(() -> {
                writer = new FrameWriter(reactor, socket, reason -> close(0, reason));
                if (isClosed) {
                    writer.abort();
                }
            });
        }

        @Override
        public void received(String json, byte[] payload) {
            JsonNode frame = Json.readFrame(json);
            long arrivedAt = frames.heardAt();
            reactor.execute(() -> {
                if (!isClosed) {
                    clock.observe(frame.path("clock"), arrivedAt);
                    handle(frame, payload);
                }
            });
        }

        @Override
        public void ended(int code, String reason) {
            reactor.execute(() -> close(code, reason));
        }
    }
}
