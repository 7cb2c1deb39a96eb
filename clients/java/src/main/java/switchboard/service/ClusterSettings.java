package switchboard.service;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.SSLContext;

/**
 * Settings that the builders of {@link Service} and {@link Registry} share.
 *
 * @param <B> type of the builder
 */
public abstract class ClusterSettings<B> {
    static final long TIME_MS_MAX = Duration.ofDays(1).toMillis();

    final List<String> apis;
    String key;
    String app;
    SSLContext sslContext;
    long deadlineMs = 10_000;
    /** This default outlasts a planned restart of the message store. */
    long pushDeadlineMs = 20_000;
    long attemptMs = 4000;

    ClusterSettings(String... apis) {
        Jackson.require();

        this.apis = Arrays.stream(apis).flatMap(list -> Arrays.stream(list == null ? new String[0] : list.split(",")))
                .map(String::strip).filter(api -> !api.isEmpty()).toList();
        if (this.apis.isEmpty()) {
            throw new IllegalArgumentException("apis: at least one URL is needed");
        }
    }

    abstract B self();

    /**
     * Key, or the content of its file. Null and an empty text mean none. Without TLS, a key goes
     * only to private addresses, and through no proxy of the JVM.
     */
    public B key(String value) {
        key = header("key", SecretFile.key(value));
        return self();
    }

    /** App, if the key does not select one. Null and an empty text mean none. */
    public B app(String value) {
        app = header("app", value);
        return self();
    }

    /** Trust and identity for {@code https}, in place of those of the JVM. */
    public B sslContext(SSLContext value) {
        sslContext = value;
        return self();
    }

    /** Time for all attempts of a request. The default is 10 s, and 20 s for a push. */
    public B deadline(Duration value) {
        deadlineMs = Names.millis("deadline", value, 1, TIME_MS_MAX);
        pushDeadlineMs = deadlineMs;
        return self();
    }

    /** Time for one attempt of a request. The default is 4 s. */
    public B attempt(Duration value) {
        attemptMs = Names.millis("attempt", value, 1, TIME_MS_MAX);
        return self();
    }

    /** Checks a value here, because the error of the HTTP client would show a key. */
    private static String header(String field, String value) {
        if (value == null || value.isBlank()) {
            return null;
        }
        if (!value.strip().matches("[ -~]+")) {
            throw new IllegalArgumentException(field + ": not printable ASCII");
        }
        return value.strip();
    }
}
