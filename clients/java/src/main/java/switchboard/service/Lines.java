package switchboard.service;

import java.io.ByteArrayOutputStream;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Endless body of a response. It leaves the socket only as fast as its one reader takes lines. */
final class Lines implements HttpResponse.BodySubscriber<String> {
    /** Limit for a peer that is not Switchboard. */
    private static final int LINE_BYTES_MAX = 16 << 20;

    final Endpoint endpoint;

    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    /** Parts of the body, and an empty entry for its end. */
    private final BlockingQueue<Optional<List<ByteBuffer>>> parts = new LinkedBlockingQueue<>();
    private final ByteArrayOutputStream partial = new ByteArrayOutputStream();
    private final Queue<String> complete = new ArrayDeque<>();

    Lines(Endpoint endpoint) {
        this.endpoint = endpoint;
    }

    /** Next complete line with content, or null if the body has ended, broken or fallen silent. */
    String next(long silenceMs) throws InterruptedException {
        while (complete.isEmpty()) {
            Optional<List<ByteBuffer>> part = parts.poll(silenceMs, TimeUnit.MILLISECONDS);
            if (part == null || part.isEmpty() || partial.size() > LINE_BYTES_MAX) {
                return null;
            }

            part.get().forEach(this::split);
            subscription.join().request(1);
        }
        return complete.remove();
    }

    /** Closes the connection, and wakes the reader. */
    void close() {
        subscription.thenAccept(Flow.Subscription::cancel);
        onComplete();
    }

    private void split(ByteBuffer bytes) {
        while (bytes.hasRemaining()) {
            byte unit = bytes.get();
            if (unit != '\n') {
                partial.write(unit);
            } else if (partial.size() > 0) {
                complete.add(partial.toString(StandardCharsets.UTF_8));
                partial.reset();
            }
        }
    }

    /** The request has its result, an empty object, as soon as the head has arrived. */
    @Override
    public CompletionStage<String> getBody() {
        return CompletableFuture.completedFuture("{}");
    }

    @Override
    public void onSubscribe(Flow.Subscription granted) {
        subscription.complete(granted);
        granted.request(1);
    }

    @Override
    public void onNext(List<ByteBuffer> part) {
        parts.add(Optional.of(part));
    }

    @Override
    public void onError(Throwable error) {
        onComplete();
    }

    @Override
    public void onComplete() {
        parts.add(Optional.empty());
    }
}
