package switchboard.service;

import java.io.IOException;
import java.net.http.HttpRequest.BodyPublisher;
import java.net.http.HttpRequest.BodyPublishers;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Flow;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Body of a request that can be sent only once.
 *
 * <p>{@code HttpClient} repeats a POST on a broken connection if any part of the program has set
 * {@code jdk.httpclient.enableAllMethodRetry}, and its errors do not say whether a request has
 * left. A process acts only on a whole body, so this class settles both.
 */
final class SingleUseBody implements BodyPublisher {
    private enum State { UNUSED, SENT, WITHDRAWN }

    private final BodyPublisher bytes;
    private final AtomicReference<State> state = new AtomicReference<>(State.UNUSED);

    SingleUseBody(String json) {
        bytes = BodyPublishers.ofByteArray(json.getBytes(StandardCharsets.UTF_8));
    }

    /** Prevents any later sending. Returns false if the body may have left already. */
    boolean withdraw() {
        return state.compareAndExchange(State.UNUSED, State.WITHDRAWN) != State.SENT;
    }

    @Override
    public long contentLength() {
        return bytes.contentLength();
    }

    @Override
    public void subscribe(Flow.Subscriber<? super ByteBuffer> subscriber) {
        if (state.compareAndSet(State.UNUSED, State.SENT)) {
            bytes.subscribe(subscriber);
            return;
        }

        subscriber.onSubscribe(new Flow.Subscription() {
            @Override
            public void request(long count) { }

            @Override
            public void cancel() { }
        });
        subscriber.onError(new IOException("the connection broke, and the request is not sent again"));
    }
}
