package switchboard.service;

import java.io.ByteArrayOutputStream;
import java.net.http.WebSocket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.concurrent.CompletionStage;

/**
 * Frames of a session stream, joined from the parts in which {@code HttpClient} reads them. Their
 * size has no limit, because a response has the replies of any number of clients.
 */
final class Frames implements WebSocket.Listener {
    private static final int CODE_ABNORMAL = 1006;

    /** Receiver of the events, on a thread of the HTTP client. */
    interface Handler {
        void opened(WebSocket socket);

        /** {@code payload} is null for a text message. */
        void received(String json, byte[] payload);

        void ended(int code, String reason);
    }

    private final Handler handler;
    private StringBuilder text = new StringBuilder();
    private ByteArrayOutputStream binary = new ByteArrayOutputStream();
    private volatile long heardAt = Threads.now();

    Frames(Handler handler) {
        this.handler = handler;
    }

    static ByteBuffer binary(String json, byte[] payload) {
        byte[] head = json.getBytes(StandardCharsets.UTF_8);
        return ByteBuffer.allocate(Integer.BYTES + head.length + payload.length).putInt(head.length).put(head)
                .put(payload).flip();
    }

    long heardAt() {
        return heardAt;
    }

    /** The credit of the stream bounds what can pile up, so the demand needs no limit. */
    @Override
    public void onOpen(WebSocket socket) {
        handler.opened(socket);
        socket.request(Long.MAX_VALUE);
    }

    @Override
    public CompletionStage<?> onText(WebSocket socket, CharSequence part, boolean isLast) {
        heardAt = Threads.now();
        text.append(part);

        if (isLast) {
            String json = text.toString();
            text = new StringBuilder();
            pass(json, null);
        }
        return null;
    }

    @Override
    public CompletionStage<?> onBinary(WebSocket socket, ByteBuffer part, boolean isLast) {
        heardAt = Threads.now();
        byte[] bytes = new byte[part.remaining()];
        part.get(bytes);
        binary.writeBytes(bytes);

        if (isLast) {
            byte[] whole = binary.toByteArray();
            binary = new ByteArrayOutputStream();
            int length = ByteBuffer.wrap(whole).getInt();
            pass(new String(whole, Integer.BYTES, length, StandardCharsets.UTF_8),
                    Arrays.copyOfRange(whole, Integer.BYTES + length, whole.length));
        }
        return null;
    }

    @Override
    public CompletionStage<?> onClose(WebSocket socket, int code, String reason) {
        handler.ended(code, code == CODE_ABNORMAL
                ? "the connection broke"
                : "closed with " + (code + " " + reason).strip());
        return null;
    }

    /** Also gets the exceptions of the other methods. */
    @Override
    public void onError(WebSocket socket, Throwable error) {
        handler.ended(CODE_ABNORMAL, Cluster.describe(error));
    }

    private void pass(String json, byte[] payload) {
        try {
            handler.received(json, payload);
        } catch (IllegalArgumentException error) {
            throw new IllegalStateException("a malformed frame: " + error.getMessage(), error);
        }
    }
}
