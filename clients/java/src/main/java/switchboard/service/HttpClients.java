package switchboard.service;

import java.net.http.HttpClient;
import java.time.Duration;
import javax.net.ssl.SSLContext;

/** HTTP clients with the settings of one cluster. */
final class HttpClients {
    /** Least share of the deadline for a connection. It allows for one lost SYN. */
    private static final long CONNECT_MS_MIN = 2000;

    /** Maximum wait for DNS. It leaves most of the deadline to the other hosts. */
    final long lookupMs;

    private final SSLContext sslContext;
    private final long attemptMs;
    private final long deadlineMs;
    private HttpClient shared;
    private HttpClient direct;

    HttpClients(ClusterSettings<?> settings) {
        sslContext = settings.sslContext;
        attemptMs = settings.attemptMs;
        deadlineMs = settings.deadlineMs;
        lookupMs = Math.min(attemptMs, deadlineMs) / 4;
    }

    /** Client that finds addresses itself. Credentials without TLS pass through no proxy. */
    HttpClient byName(Api api) {
        if (api.isPrivateOnly()) {
            if (direct == null) {
                direct = builder(attemptMs).proxy(HttpClient.Builder.NO_PROXY).build();
            }
            return direct;
        }

        if (shared == null) {
            shared = builder(attemptMs).build();
        }
        return shared;
    }

    /** Settings for one of this many addresses of a name, which share the deadline. */
    HttpClient.Builder forOneOf(int addresses) {
        return builder(Math.min(attemptMs, Math.max(CONNECT_MS_MIN, deadlineMs / addresses)));
    }

    private HttpClient.Builder builder(long connectMs) {
        HttpClient.Builder builder = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .connectTimeout(Duration.ofMillis(connectMs));
        return sslContext == null ? builder : builder.sslContext(sslContext);
    }
}
