package switchboard.service;

import java.util.Iterator;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * Changes of the cluster, each once and in order. After the end of a stream, the watch continues
 * from its mark at another process. One thread at a time reads it, and any thread can close it.
 */
public final class Watch implements Iterable<WatchEvent>, AutoCloseable {
    /** Time after which a stream counts as dead. A living one has a line at least every 10 s. */
    private static final long SILENCE_MS = 20_000;

    private static final long PAUSE_MS_FIRST = 50;

    private final Cluster cluster;
    private final WatchOptions options;
    private final Log log = new Log();
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Runnable closer = this::close;

    private volatile String mark;
    /** Stream that is open or opening, or null. */
    private volatile CompletableFuture<Lines> stream;
    /** Streams that have ended or failed since the mark last advanced. */
    private int failures;

    Watch(Cluster cluster, WatchOptions options) {
        this.cluster = cluster;
        this.options = options;
        this.mark = options.mark();
        cluster.addCloser(closer);
    }

    /** Position after the last event. It also advances while the filters hide all changes. */
    public String mark() {
        return mark;
    }

    /**
     * Waits for the next event, through any outage. After an interrupt the watch can go on.
     *
     * @return null if the watch or its service is closed
     * @throws SwitchboardException if the cluster refuses the watch
     */
    public WatchEvent next() throws InterruptedException {
        while (!isClosed()) {
            WatchEvent event = read();
            if (event == null || isClosed()) {
                continue;
            }

            if (!event.mark().equals(mark)) {
                mark = event.mark();
                failures = 0;
            }
            if (!event.type().equals("progress")) {
                return event;
            }
        }
        return null;
    }

    /** Events of {@link #next}. An interrupt ends the loop, and the thread stays interrupted. */
    @Override
    public Iterator<WatchEvent> iterator() {
        return Stream.generate(this::nextUnlessInterrupted).takeWhile(Objects::nonNull).iterator();
    }

    /** Closes the connection, and ends the loop that reads this watch. */
    @Override
    public void close() {
        closed.countDown();
        cluster.removeCloser(closer);
        closeStream();
    }

    private boolean isClosed() {
        return closed.getCount() == 0;
    }

    private WatchEvent nextUnlessInterrupted() {
        try {
            return next();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            return null;
        }
    }

    /** Next event or progress, or null after the loss of a stream. */
    private WatchEvent read() throws InterruptedException {
        Lines lines;
        try {
            lines = open().get();
        } catch (ExecutionException | CancellationException failure) {
            dropStream();
            return isClosed() || cluster.isClosed() ? null : recover((RuntimeException) failure.getCause());
        }

        String line = lines.next(SILENCE_MS);
        if (line != null) {
            return parse(line);
        }

        if (!isClosed()) {
            cluster.endpoints.avoid(lines.endpoint);
        }
        dropStream();
        return null;
    }

    private CompletableFuture<Lines> open() throws InterruptedException {
        if (stream != null) {
            return stream;
        }

        long pauseMs = failures == 0 ? 0 : Attempts.backoff(PAUSE_MS_FIRST, failures - 1);
        if (closed.await(pauseMs, TimeUnit.MILLISECONDS)) {
            throw new CancellationException();
        }

        stream = new WatchAttempts(cluster, options.after(mark)).start();
        if (isClosed()) {
            closeStream();
        }
        return stream;
    }

    private WatchEvent parse(String line) {
        if (log.hasLastingFault()) {
            log.recovery("a watch continues after " + mark);
        }

        try {
            return WatchEvent.of(Json.read(line));
        } catch (IllegalArgumentException foreign) {
            dropStream();
            throw new SwitchboardException("bad_request", "a response that is not from Switchboard");
        }
    }

    /** Event for a gap, or null for an outage. Throws any other failure. */
    private WatchEvent recover(RuntimeException failure) {
        if (!(failure instanceof SwitchboardException error)) {
            throw failure;
        }
        if (error.code().equals("compacted")) {
            return WatchEvent.gap(error.body().path("oldest_revision").asLong());
        }
        if (!error.isTransient()) {
            throw error;
        }

        log.lastingFault("watch", "no process takes a watch, which keeps trying: " + error.getMessage());
        return null;
    }

    private void dropStream() {
        closeStream();
        stream = null;
        failures++;
    }

    private void closeStream() {
        CompletableFuture<Lines> latest = stream;
        if (latest != null) {
            latest.cancel(false);
            latest.thenAccept(Lines::close);
        }
    }
}
