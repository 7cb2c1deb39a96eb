package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.net.http.WebSocket;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.Future;
import java.util.stream.Stream;

/**
 * Stream without a session, which carries the lookups and pushes of a service to one address.
 *
 * <p>The stream has no thread. Its monitor guards its state, and is not held during a write.
 */
final class ServiceStream implements Frames.Handler {
    /** Room for the braces and the {@code id} of a frame, and for its share of an array. */
    static final int ENVELOPE_BYTES = 32;

    private static final int ARRAY_BYTES_MAX = 65_536;
    private static final int CODE_GOING_AWAY = 1001;

    private static final long HELLO_MS = 1000;
    /** Time for which an address gets no stream after one without a {@code hello}. */
    private static final long ROUTES_MS = 5000;
    private static final long IDLE_MS = 10_000;

    /** Limits of the time between two checks, each of which visits all attempts. */
    private static final long CHECK_MS_MIN = 5;
    private static final long CHECK_MS_MAX = 250;

    /** A retired stream only waits for the responses to the frames that it has written. */
    private enum State { OPENING, OPEN, RETIRED, CLOSED }

    private final Cluster cluster;
    private final Endpoint endpoint;
    private final Frames frames = new Frames(this);
    private final Runnable closer = () -> ended(0, "the client was closed");
    private final long openedAt = Threads.now();
    private final Queue<StreamAttempt> waiting = new ArrayDeque<>();
    /** Attempts by ID. A cancelled one stays, because the carrier still counts it. */
    private final Map<Long, StreamAttempt> written = new HashMap<>();

    private State state = State.OPENING;
    private WebSocket socket;
    private SessionStream.Limits limits;
    private long requestId;
    private long wroteAt = openedAt;
    private long replaceableAt = Long.MIN_VALUE;
    /** Whether a write is scheduled or running. A {@code WebSocket} takes one at a time. */
    private boolean isWriting;
    private Future<?> nextCheck;
    private long nextCheckAt;

    ServiceStream(Cluster cluster, Endpoint endpoint) {
        this.cluster = cluster;
        this.endpoint = endpoint;
    }

    void open() {
        scheduleCheck(openedAt + CHECK_MS_MAX);
        cluster.addCloser(closer);

        endpoint.openStream("?session=false", Map.of(), HELLO_MS, frames).exceptionally(error -> {
            ended(0, Cluster.describe(error));
            return null;
        });
    }

    /** Compares the times itself, because a caller can precede the check after a pause. */
    synchronized boolean takesFrames(long now) {
        boolean isIdle = waiting.isEmpty() && now - wroteAt >= IDLE_MS;
        return state == State.OPENING || state == State.OPEN && !isIdle && now - frames.heardAt() < limits.silenceMs();
    }

    synchronized long replaceableAt() {
        return replaceableAt;
    }

    void add(StreamAttempt attempt) {
        if (enqueue(attempt)) {
            write();
        }
    }

    /**
     * Returns true if the caller has to write. That saves a lone caller the wake-up of a thread.
     * Other frames wait for the timer's thread, and share its write.
     */
    private synchronized boolean enqueue(StreamAttempt attempt) {
        if (state == State.RETIRED || state == State.CLOSED) {
            reroute(attempt);
            return false;
        }

        waiting.add(attempt);
        if (attempt.dueAt < nextCheckAt) {
            scheduleCheck(attempt.dueAt);
        }

        if (written.isEmpty() && canWrite()) {
            isWriting = true;
            return true;
        }
        scheduleWrite();
        return false;
    }

    private boolean canWrite() {
        return state == State.OPEN && !isWriting && !waiting.isEmpty() && written.size() < limits.pushesMax();
    }

    private void scheduleWrite() {
        if (canWrite()) {
            isWriting = true;
            Threads.after(0, this::write);
        }
    }

    private void write() {
        String message = takeMessage();
        if (message == null) {
            wrote(null);
        } else {
            socket.sendText(message, true).whenComplete((same, error) -> wrote(error));
        }
    }

    /** Array of the next frames, which count as written from now on. Null if there is none. */
    private synchronized String takeMessage() {
        long now = Threads.now();
        wroteAt = now;

        StringBuilder message = new StringBuilder();
        int room = Math.min(ARRAY_BYTES_MAX, limits.frameBytesMax());

        while (!waiting.isEmpty() && written.size() < limits.pushesMax()) {
            room -= waiting.peek().request.bytes() + ENVELOPE_BYTES;
            if (room < 0 && !message.isEmpty()) {
                break;
            }

            StreamAttempt attempt = waiting.remove();
            if (attempt.isWanted(now)) {
                written.put(++requestId, attempt);
                message.append(message.isEmpty() ? '[' : ',').append("{\"id\":").append(requestId).append(',')
                        .append(attempt.request.fields()).append('}');
            }
        }
        return message.isEmpty() ? null : message.append(']').toString();
    }

    private synchronized void wrote(Throwable error) {
        isWriting = false;
        if (error == null) {
            scheduleWrite();
        } else {
            ended(0, Cluster.describe(error));
        }
    }

    @Override
    public synchronized void opened(WebSocket opened) {
        socket = opened;
        if (state == State.CLOSED) {
            abort();
        }
    }

    @Override
    public void received(String json, byte[] payload) {
        JsonNode message = Json.read(json);
        for (JsonNode frame : message.isArray() ? message : List.of(message)) {
            switch (frame.path("type").asText()) {
                case "hello" -> greet(frame);
                case "response" -> respond(frame);
                case "move" -> {
                    cluster.endpoints.avoid(endpoint);
                    retire();
                }
                default -> { }
            }
        }
    }

    private synchronized void greet(JsonNode hello) {
        if (state != State.OPENING) {
            return;
        }
        if (hello.path("session").asBoolean(true)) {
            retire();
            return;
        }

        limits = SessionStream.Limits.of(hello);
        state = State.OPEN;
        scheduleWrite();
    }

    private void respond(JsonNode response) {
        int status = response.path("status").asInt();
        StreamAttempt attempt;
        synchronized (this) {
            attempt = written.remove(response.path("re").asLong());

            // Behind a balancer, the next stream may lead to a healthy process.
            if (status == 503 || status == 504 || state == State.RETIRED) {
                retire();
            } else {
                scheduleWrite();
            }
        }

        if (attempt != null) {
            attempt.responded(status, response.path("body"));
        }
    }

    @Override
    public synchronized void ended(int code, String reason) {
        for (StreamAttempt attempt : written.values()) {
            attempt.fail(reason, code != CODE_GOING_AWAY);
        }
        written.clear();
        retire();
    }

    /** Takes no further frames, and closes the stream if no response is due. */
    private synchronized void retire() {
        if (state == State.CLOSED) {
            return;
        }
        if (state == State.OPENING) {
            replaceableAt = Threads.now() + ROUTES_MS;
        }

        state = written.isEmpty() ? State.CLOSED : State.RETIRED;
        waiting.forEach(this::reroute);
        waiting.clear();

        if (state == State.CLOSED) {
            nextCheck.cancel(false);
            cluster.removeCloser(closer);
            abort();
        }
    }

    /** {@code HttpClient} has locks of its own, which it may hold while it calls this stream. */
    private void abort() {
        if (socket != null) {
            Threads.after(0, socket::abort);
        }
    }

    private void reroute(StreamAttempt attempt) {
        Threads.callback(() -> attempt.reroute(cluster, endpoint));
    }

    private synchronized void scheduleCheck(long at) {
        if (nextCheck != null) {
            nextCheck.cancel(false);
        }
        nextCheckAt = at;
        nextCheck = Threads.after(at - Threads.now(), () -> {
            if (check()) {
                probe();
            }
        });
    }

    /** Applies all time limits. Returns true if responses are due on a quiet stream. */
    private synchronized boolean check() {
        long now = Threads.now();
        waiting.removeIf(attempt -> !attempt.isWanted(now));

        boolean lacksResponse = written.values().removeIf(attempt -> attempt.expires(now, true));
        boolean lacksHello = state == State.OPENING && now - openedAt >= HELLO_MS;
        if (lacksResponse || lacksHello || !takesFrames(now)) {
            retire();
        }

        if (state == State.CLOSED) {
            return false;
        }
        scheduleCheck(Math.max(now + CHECK_MS_MIN, earliestDue(now + CHECK_MS_MAX)));
        return !written.isEmpty() && now - frames.heardAt() > CHECK_MS_MAX;
    }

    private long earliestDue(long limit) {
        return Stream.concat(waiting.stream(), written.values().stream())
                .mapToLong(attempt -> attempt.dueAt).reduce(limit, Math::min);
    }

    /** The WebSocket of JDK 17 can miss the end of its connection, which a write then shows. */
    private void probe() {
        socket.sendPing(ByteBuffer.allocate(0)).whenComplete((same, error) -> {
            if (Cluster.unwrap(error) instanceof IOException broken) {
                ended(0, Cluster.describe(broken));
            }
        });
    }
}
