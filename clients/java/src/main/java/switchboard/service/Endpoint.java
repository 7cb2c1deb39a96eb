package switchboard.service;

import java.io.UncheckedIOException;
import java.lang.ref.Cleaner;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.http.HttpClient;
import java.net.http.WebSocket;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;

/** One address of an API, with the HTTP client that dials it. */
final class Endpoint {
    final Api api;
    final StreamSlot streamSlot = new StreamSlot(this);

    private final String label;
    private final Supplier<HttpClient> newClient;
    /** Null if the HTTP client finds the address itself. */
    private final Route route;
    private HttpClient http;

    /** Holder that starts the thread of the cleaner only in a program with routes. */
    private static final class Cleanup {
        static final Cleaner CLEANER = Cleaner.create();
    }

    /** Endpoint at the first address that the JVM has for the host. */
    Endpoint(Api api, HttpClient shared) {
        this.api = api;
        this.label = api.url();
        this.route = null;
        this.newClient = () -> shared;
    }

    /** Endpoint that dials nothing, and fails each exchange for this reason. */
    Endpoint(Api api, String refusal) {
        this.api = api;
        this.label = api.url();
        this.route = null;
        this.newClient = () -> {
            throw new UncheckedIOException(new ConnectException(refusal));
        };
    }

    Endpoint(Api api, InetAddress address, HttpClient.Builder settings) {
        this.api = api;
        this.label = api.url() + " at " + address.getHostAddress();
        this.route = new Route(new InetSocketAddress(address, api.port()));
        this.newClient = settings.proxy(route)::build;

        // Requests may still use an address that its name has lost.
        Cleanup.CLEANER.register(this, route::close);
    }

    /** Starts an exchange. A lack of sockets fails the future as a refused connection does. */
    <T> CompletableFuture<T> exchange(Function<HttpClient, CompletableFuture<T>> start) {
        try {
            return start.apply(http());
        } catch (UncheckedIOException error) {
            return CompletableFuture.failedFuture(new ConnectException(error.getCause().getMessage()));
        }
    }

    /** Starts the handshake of a stream, with these headers beside those of the API. */
    CompletableFuture<WebSocket> openStream(String query, Map<String, String> headers, long withinMs, Frames frames) {
        return exchange(client -> {
            WebSocket.Builder builder = client.newWebSocketBuilder().connectTimeout(Duration.ofMillis(withinMs));
            api.headers().forEach(builder::header);
            headers.forEach(builder::header);
            return builder.buildAsync(api.stream(query), frames);
        });
    }

    void close() {
        if (route != null) {
            route.close();
        }
    }

    /** Each client has a thread, so an address gets one at its first use. */
    private synchronized HttpClient http() {
        if (http == null) {
            http = newClient.get();
        }
        return http;
    }

    @Override
    public String toString() {
        return label;
    }
}
