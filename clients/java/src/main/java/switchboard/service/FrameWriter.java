package switchboard.service;

import java.net.http.WebSocket;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Outgoing frames of one stream. A {@code WebSocket} takes one message at a time. Pushes wait
 * behind all other frames, so that a burst of them does not delay a renewal or an acknowledgement.
 */
final class FrameWriter {
    /** Size of the waiting frames at which the carrier counts as stuck. */
    private static final long BYTES_MAX = 64 << 20;

    private record Frame(String json, byte[] payload, boolean needsClock) {
        /** The clock is read at the write, because the frame may have waited in its queue. */
        String text() {
            return needsClock ? json.substring(0, json.length() - 1) + ",\"clock\":" + Threads.uptime() + "}" : json;
        }

        long size() {
            return json.length() + (payload == null ? 0L : payload.length);
        }
    }

    private final Reactor reactor;
    private final WebSocket socket;
    private final Consumer<String> onFailure;
    private final Queue<Frame> urgent = new ArrayDeque<>();
    private final Queue<Frame> pushes = new ArrayDeque<>();
    private long bytes;
    private boolean isWriting;

    /** {@code onFailure} runs in a task of its own. */
    FrameWriter(Reactor reactor, WebSocket socket, Consumer<String> onFailure) {
        this.reactor = reactor;
        this.socket = socket;
        this.onFailure = onFailure;
    }

    void send(String json) {
        add(urgent, new Frame(json, null, false));
    }

    /** Sends a frame with the field {@code clock}, by which the carrier converts {@code began}. */
    void sendWithClock(String json) {
        add(urgent, new Frame(json, null, true));
    }

    void sendPush(String json, byte[] payload) {
        add(pushes, new Frame(json, payload, false));
    }

    void abort() {
        urgent.clear();
        pushes.clear();
        socket.abort();
    }

    private void add(Queue<Frame> queue, Frame frame) {
        queue.add(frame);
        bytes += frame.size();

        if (bytes > BYTES_MAX) {
            reactor.execute(() -> onFailure.accept("the carrier does not read"));
        } else if (!isWriting) {
            isWriting = true;
            reactor.execute(this::write);
        }
    }

    /** Each frame is a task, so the reactor goes on reading during a burst. */
    private void write() {
        Frame frame = urgent.isEmpty() ? pushes.poll() : urgent.poll();
        isWriting = frame != null;
        if (frame == null) {
            return;
        }

        bytes -= frame.size();
        CompletableFuture<WebSocket> written = frame.payload == null
                ? socket.sendText(frame.text(), true)
                : socket.sendBinary(Frames.binary(frame.text(), frame.payload), true);
        written.whenComplete((same, error) -> {
            if (error == null) {
                reactor.execute(this::write);
            } else {
                reactor.execute(() -> onFailure.accept(Cluster.describe(error)));
            }
        });
    }
}
